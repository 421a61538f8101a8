# For a tag such as v0.3.0: builds the packages, the container images and the documentation, waits for a maintainer's
# approval, and publishes them. CONTRIBUTING.md says what the first release needs.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/ci.yaml

  full:
    uses: ./.github/workflows/full.yaml

  # GitHub creates a missing environment without any protection, and would then publish without asking anybody.
  reviewers:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      actions: read
    steps:
      - name: Check that publishing needs an approval
        shell: bash  # with pipefail
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          if ! gh api "repos/$GITHUB_REPOSITORY/environments/release" |
            jq --exit-status 'any(.protection_rules[]; .type == "required_reviewers" and (.reviewers | length > 0))'
          then
            echo "::error::Create the environment 'release' with required reviewers: see CONTRIBUTING.md."
            exit 1
          fi

  build:
    needs: [checks, full]
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    env:
      ARCH: ${{ matrix.arch }}
      GSLB_REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/oldest-python
      - name: Check that the tag names the version
        run: |
          version=$(python -c 'import gslb; print(gslb.__version__)')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "::error::The tag is $GITHUB_REF_NAME, but gslb/__init__.py has the version $version."
            exit 1
          fi
      - run: make dist
      - name: Build the container image
        shell: bash  # with pipefail
        run: |
          docker build --file deploy/Dockerfile --tag "gslb:$ARCH" \
            --label "org.opencontainers.image.source=$GSLB_REPOSITORY_URL" .
          docker run --rm "gslb:$ARCH" --version
          mkdir -p build/archives
          docker save "gslb:$ARCH" | gzip > "build/archives/gslb-image-${GITHUB_REF_NAME#v}-$ARCH.tar.gz"
      - name: Build the documentation
        if: matrix.arch == 'amd64'
        run: |
          make docs
          tar --create --gzip --file "build/archives/gslb-docs-${GITHUB_REF_NAME#v}.tar.gz" --directory build site
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.arch }}
          # The source archive and the pure wheel are needed only once.
          path: ${{ matrix.arch == 'amd64' && 'dist/*' || 'dist/*-abi3-*.whl' }}
          if-no-files-found: error
      - uses: actions/upload-artifact@v4
        with:
          name: archives-${{ matrix.arch }}
          path: build/archives
          if-no-files-found: error

  # Only the following jobs may write or sign. They wait for the approval together, and run none of the project's code.
  # If one fails, it can be run again without the others.
  pypi:
    needs: [reviewers, build]
    environment: release
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      id-token: write  # for trusted publishing, and for the attestations that the action uploads
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: packages-*
          merge-multiple: true
          path: dist
      - uses: pypa/gh-action-pypi-publish@release/v1

  image:
    needs: [reviewers, build]
    environment: release
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      packages: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: archives-*
          merge-multiple: true
      - name: Push both images under one tag
        id: push
        shell: bash  # with pipefail
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          name=ghcr.io/${GITHUB_REPOSITORY,,}
          version=${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for arch in amd64 arm64; do
            docker load --input "gslb-image-$version-$arch.tar.gz"
            docker tag "gslb:$arch" "$name:$version-$arch"
            docker push "$name:$version-$arch"
          done
          docker buildx imagetools create --tag "$name:$version" "$name:$version"-{amd64,arm64}
          digest=$(docker buildx imagetools inspect "$name:$version" --format '{{json .Manifest}}' | jq -r .digest)
          printf 'name=%s\ndigest=%s\n' "$name" "$digest" >> "$GITHUB_OUTPUT"
      - uses: actions/attest@v4
        with:
          subject-name: ${{ steps.push.outputs.name }}
          subject-digest: ${{ steps.push.outputs.digest }}
          push-to-registry: true
          create-storage-record: false  # it would need another permission

  github:
    needs: [reviewers, build]
    environment: release
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          merge-multiple: true
      - run: sha256sum -- *.whl *.tar.gz > SHA256SUMS
      - uses: actions/attest@v4
        with:
          subject-checksums: SHA256SUMS
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See CHANGELOG.md." -- *.whl *.tar.gz SHA256SUMS
