# Runs one check in Debian 12, whose programs the tests use. The other workflows call this for each of their checks, so
# that one that fails doesn't keep the next from running.
name: Check in Debian

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true
      runner:
        type: string
        default: ubuntu-24.04

permissions:
  contents: read

jobs:
  check:
    runs-on: ${{ inputs.runner }}
    timeout-minutes: 150
    # The tests need root for network namespaces, mounts and cgroups. They put the upper layers of overlay mounts in
    # /tmp, which therefore must not be on the container's own overlay.
    container:
      image: debian:12
      options: >-
        --privileged --init --volume /tmp --shm-size 1g --ulimit nofile=65536
        --sysctl net.ipv6.conf.all.disable_ipv6=0
    env:
      LANG: C.UTF-8
    steps:
      - name: Install what a developer's machine has
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends build-essential ca-certificates git netbase python3
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0  # `fresh` clones a bundle of the checkout, and that of a shallow one is broken
      - uses: ./.github/actions/debian-languages
      - run: make programs
      - run: ${{ inputs.command }}
