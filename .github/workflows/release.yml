name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    # The packages need the C library of the system that builds them, or a later one.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: git config --global --add safe.directory "$PWD"
      - name: The tag is the version
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: make doc dist
      - uses: actions/upload-artifact@v4
        with: { name: dist, path: dist, if-no-files-found: error }

  draft:
    needs: packages
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - uses: actions/download-artifact@v4
        with: { name: dist, path: dist }
      - name: Image and chart
        run: |
          version=${GITHUB_REF_NAME#v}
          chmod +x dist/image/quorate
          docker build --file deploy/docker/Dockerfile --build-context build=dist/image --tag "quorate:$version" .
          docker run --rm "quorate:$version" --version
          docker save "quorate:$version" | gzip >"dist/quorate-$version-image.tar.gz"
          rm -r dist/image
          helm package deploy/helm --destination dist
      - uses: anchore/sbom-action@v0
        with: { file: Cargo.lock, format: spdx-json, output-file: dist/quorate.spdx.json, upload-artifact: false, upload-release-assets: false }
      - name: Checksums, and the draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          (cd dist && sha256sum quorate* >SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." dist/*
