name: Python and Node.js for Debian
description: Installs them from conda-forge, because those of Debian 12 are too old. It needs the checkout.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
    - shell: bash
      run: |
        python=$(deploy/pythons list | head -n 1)
        micromamba create --quiet --yes --prefix /opt/languages --channel conda-forge "python=$python" nodejs=26
        ln -s /opt/languages/bin/{"python$python",node,npm} /usr/local/bin
