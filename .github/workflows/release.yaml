# For a tag such as v0.3.0: builds the wheels, the container image and the documentation, and attaches them to a draft
# release. A maintainer publishes the draft.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yaml

  build:
    needs: checks
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - name: Check that the tag names the version
        run: |
          version=$(python -c 'import gslb; print(gslb.__version__)')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but gslb/__init__.py has the version $version."
            exit 1
          fi
          echo "VERSION=$version" >> "$GITHUB_ENV"
      - name: Build the wheels, with and without the C module
        run: |
          make .venv
          .venv/bin/python -m pip wheel --no-deps --no-build-isolation --wheel-dir dist .
          ls dist/*-abi3-linux_x86_64.whl
          CC=false .venv/bin/python -m pip wheel --no-deps --no-build-isolation --wheel-dir dist .
      - name: Build the container image
        shell: bash  # with pipefail
        run: |
          docker build --file deploy/Dockerfile --tag "gslb:$VERSION" .
          docker run --rm "gslb:$VERSION" --version
          docker save "gslb:$VERSION" | gzip > "dist/gslb-image-$VERSION.tar.gz"
      - name: Build the documentation
        run: |
          make docs
          tar --create --gzip --file "dist/gslb-docs-$VERSION.tar.gz" --directory build site
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error

  # The only job that may write to the repository. It runs none of the project's code.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
          path: dist
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." dist/*
