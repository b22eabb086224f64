# Builds and checks the files of a release. For a tag such as v0.2.0, it also drafts the release.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        if: github.ref_type == 'tag'
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" pyproject.toml
      - uses: actions/setup-go@v6
        with:
          go-version-file: tools/dist/go/containerd/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      - name: Install the tools
        run: |
          rustup toolchain install 1.100.1 --profile minimal --target aarch64-unknown-linux-gnu
          rustup default 1.100.1
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends binutils-aarch64-linux-gnu bubblewrap \
            debian-archive-keyring qemu-user-static rpm umoci
          go install golang.org/x/vuln/cmd/govulncheck@latest
          cargo install --locked cargo-audit
      - name: Allow the user namespaces of the checks
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      # Without the key, which the build scripts of dependencies could read.
      - run: make release SOURCES=1
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: dist/release/
          compression-level: 0
          if-no-files-found: error

  oldest-system:
    needs: build
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
          path: dist
      - name: Run a job on Debian 10, without a network
        run: >
          docker run --rm --init --network none --volume "$PWD/dist:/dist:ro" debian:10 sh -ec
          "dpkg --install /dist/*_$(dpkg --print-architecture).deb;
          decube dev --temporary --demo -- decube jobs run greet --wait"

  publish:
    if: github.ref_type == 'tag'
    needs: oldest-system
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      attestations: write
      contents: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: release
          path: dist
      - name: Sign the checksums
        working-directory: dist
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
          SIGNING_KEY_PASSWORD: ${{ secrets.SIGNING_KEY_PASSWORD }}
        run: |
          sha256sum --check --strict SHA256SUMS
          if [ -z "$SIGNING_KEY" ]; then
            echo "::warning::Without the secret SIGNING_KEY, the draft is not signed."
            exit
          fi
          sudo apt-get update
          sudo apt-get install --yes minisign
          printf '%s\n' "$SIGNING_KEY_PASSWORD" |
            minisign -S -s <(printf '%s\n' "$SIGNING_KEY") -m SHA256SUMS -t "decube ${GITHUB_REF_NAME#v}"
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: dist/SHA256SUMS
      - name: Draft the release
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
        run: >
          gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag
          --notes "See [the changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
