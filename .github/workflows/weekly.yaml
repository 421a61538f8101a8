# Runs the checks that other people's programs and packages can break without a change here, and the longest sweeps.
name: Weekly

on:
  schedule:
    - cron: "41 4 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        command:
          - make -C tests/lab apps
          - make -C tests/lab servers
          - make -C tests/lab paths
          - make -C tests/lab image
          - make -C tests/lab acme-faults
          - make -C tests/lab testssl
          - make -C tests/lab fresh
          - make -C tests/lab oldest
          - make -C tests/lab newest
          - make simulate SIMULATE="--recovery $(seq -s ' ' 40)"
          - make simulate SIMULATE="--drill $(seq -s ' ' 50)"
    uses: ./.github/workflows/debian.yaml
    with:
      command: ${{ matrix.command }}
