name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:  # release.yaml runs these checks first

permissions:
  contents: read

jobs:
  pythons:
    name: Supported versions of Python
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      versions: ${{ steps.list.outputs.versions }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "versions=[$(deploy/pythons list | sed 's/.*/"&"/' | tr '\n' , | sed 's/,$//')]" >> "$GITHUB_OUTPUT"

  test:
    needs: pythons
    name: Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        python: ${{ fromJSON(needs.pythons.outputs.versions) }}
    env:
      PYTHON: python${{ matrix.python }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
          cache: pip
          cache-dependency-path: requirements-dev.txt
      - uses: actions/setup-node@v6
        with:
          node-version-file: .ci/biome/package.json
      - run: make check

  docs:
    name: Documentation and workflows
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/oldest-python
      - uses: mamba-org/setup-micromamba@v2
      - run: make docs
      - run: make lint-ci
