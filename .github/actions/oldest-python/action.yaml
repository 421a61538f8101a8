name: Oldest Python
description: Installs the oldest version of Python that gslb supports. It needs the checkout.

runs:
  using: composite
  steps:
    - id: oldest
      shell: bash
      run: echo "version=$(deploy/pythons list | head -n 1)" >> "$GITHUB_OUTPUT"
    - uses: actions/setup-python@v6
      with:
        python-version: ${{ steps.oldest.outputs.version }}
