# Its nodes need cgroup v1, which GitHub's own runners lack. Without the variable below, it fails, and says so. It is not
# part of weekly.yaml, where that failure would hide new ones.
name: Kubernetes

on:
  schedule:
    - cron: "41 4 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  kubernetes:
    uses: ./.github/workflows/debian.yaml
    with:
      command: make -C tests/lab kubernetes
      runner: ${{ vars.CGROUP_V1_RUNNER || 'ubuntu-24.04' }}
