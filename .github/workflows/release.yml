name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  advisories:
    uses: ./.github/workflows/advisories.yml

  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # Two optimised builds, and the training between them.
    timeout-minutes: 300
    # A binary that is built on a later Debian needs a later glibc than `make dist` accepts.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: git config --global --add safe.directory "$PWD"
      - name: The tag is the version
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup component add llvm-tools
      - uses: ./.github/actions/python
      - uses: actions/setup-node@v4
        with: { node-version: 26 }
      - run: make doc dist
      - name: The binary was built from a profile
        run: test -s dist/quorate-*.profdata
      - name: The deepest inputs fit into the stacks of that binary
        env: { QUORATE_DISK_RESERVE_PERCENT: 1 }
        run: |
          .ci/packages test-dist
          tests/time_limit.py --as depth tests/depth/run target/dist/quorate
      - name: The client packages are the same for all architectures, so only one job uploads them
        if: matrix.runner != 'ubuntu-24.04'
        run: rm dist/quorate_client-*.whl dist/quorate-client-*.tgz
      - uses: actions/upload-artifact@v4
        with: { name: "dist-${{ matrix.runner }}", path: dist, if-no-files-found: error }

  image:
    needs: packages
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, image: image }
          - { runner: ubuntu-24.04-arm, image: image-aarch64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - uses: actions/download-artifact@v4
        with: { name: "dist-${{ matrix.runner }}", path: dist }
      - name: The binary starts on RHEL 9
        run: |
          chmod +x dist/image/quorate
          docker run --rm --volume "$PWD/dist/image:/dist:ro" redhat/ubi9-minimal /dist/quorate --version
      - name: Image
        shell: bash # with pipefail
        env:
          IMAGE: ${{ matrix.image }}
        run: |
          version=${GITHUB_REF_NAME#v}
          docker build --file deploy/docker/Dockerfile --build-context build=dist/image --tag "quorate:$version" .
          docker run --rm "quorate:$version" --version
          docker save "quorate:$version" | gzip >"dist/quorate-$version-$IMAGE.tar.gz"
      - uses: actions/upload-artifact@v4
        with: { name: "release-${{ matrix.runner }}", path: dist/quorate*, if-no-files-found: error }

  draft:
    needs: [advisories, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      # To sign the provenance, and to store it.
      id-token: write
      attestations: write
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - uses: actions/download-artifact@v4
        with: { pattern: release-*, merge-multiple: true, path: dist }
      - run: helm package deploy/helm --destination dist
      - uses: anchore/sbom-action@v0
        with: { file: Cargo.lock, format: spdx-json, output-file: dist/quorate.spdx.json, upload-artifact: false, upload-release-assets: false }
      - name: Checksums
        run: cd dist && sha256sum quorate* >SHA256SUMS
      - id: provenance
        uses: actions/attest-build-provenance@v3
        with: { subject-path: dist/* }
      - name: The draft
        env:
          GH_TOKEN: ${{ github.token }}
          PROVENANCE: ${{ steps.provenance.outputs.bundle-path }}
        run: |
          cp "$PROVENANCE" dist/quorate.provenance.jsonl
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." dist/*
