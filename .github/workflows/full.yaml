# With ci.yaml, this runs all that .ci/run does and the long tests, in parallel jobs. A release needs both.
name: Full

on:
  push:
    branches: [main]
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        command:
          - make test-all PYTEST="--require-programs tests/e2e"
          - make test-all PYTEST="--require-programs tests/simulated"
          - make test-all PYTEST="--require-programs --ignore tests/e2e --ignore tests/simulated"
          - make -C tests/lab drill-report RUNS=1 KINDS='kill partition'
          - make -C tests/lab soak MINUTES=1 SEED=1
          - make -C tests/lab deployment DEPLOYMENT=--short
          - make -C tests/lab combinations COMBINATIONS=--share
          - make -C tests/lab attack ATTACK=--short
          - make -C tests/lab differential DIFFERENTIAL=--ci
          - make -C tests/lab failover-load FAILOVER=--short
    uses: ./.github/workflows/debian.yaml
    with:
      command: ${{ matrix.command }}
