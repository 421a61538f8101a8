# Fails once a Python has been released that gslb doesn't support yet. That may last until the dependencies have wheels
# for it, so this is not part of weekly.yaml, where it would hide other failures.
name: New Python

on:
  schedule:
    - cron: "41 4 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make -C tests/lab python-release
