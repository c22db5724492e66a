name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # The packages need a C library at least as new as this image's.
    container:
      image: rust:1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory '*'
      # Debian 12's own Node.js is too old for Playwright.
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - name: Check that the tag matches the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: apt-get update && apt-get install -y --no-install-recommends chromium debootstrap iproute2 prometheus python3-venv python3-yaml systemd-container
      - run: tools/release-check.sh upgrade semver deploy systemd clients console
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: dist/starling*

  macos-archive:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: deploy/package.sh
      - name: Run the demo from the archive
        run: |
          tar -xzf dist/starling-*-macos-aarch64.tar.gz --strip-components=1 -C "$RUNNER_TEMP"
          "$RUNNER_TEMP/bin/starling" demo
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: dist/starling*

  draft:
    needs: [ci, packages, macos-archive]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum starling* > SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes "See CHANGELOG.md." starling* SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
