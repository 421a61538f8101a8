# Runs the checks that are too slow for each push, and looks for newly published vulnerabilities.
name: Nightly

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # It begins at a random seed, and ends with a command that replays each failure on the same commit.
  search:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/oldest-python
      - run: make simulate MINUTES=120 SIMULATE=--no-shrink

  check:
    strategy:
      fail-fast: false
      matrix:
        command:
          - make -C tests/lab combinations
          - make -C tests/lab guards
          - make simulate SIMULATE=--load
          - make -C tests/lab primary
          - make -C tests/lab overload
    uses: ./.github/workflows/debian.yaml
    with:
      command: ${{ matrix.command }}

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/oldest-python
      - run: make audit
        env:
          GH_TOKEN: ${{ github.token }}

  # Each fuzzer draws its own seeds, and prints the command that replays a failure.
  fuzzers:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        target: [fuzz, fuzz-codec, fuzz-framing, fuzz-udp]
    container:
      image: debian:12
      # LeakSanitizer needs ptrace.
      options: --init --cap-add SYS_PTRACE --sysctl net.ipv6.conf.all.disable_ipv6=0
    env:
      LANG: C.UTF-8
    steps:
      - name: Install what a developer's machine has
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends build-essential ca-certificates git
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/debian-languages
      - run: make -C tests/lab ${{ matrix.target }} MINUTES=20
      - name: Keep the inputs for a replay
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: |
            .cache/messages
            .cache/codec/corpus
            .cache/codec/released-*
          include-hidden-files: true
          if-no-files-found: ignore
