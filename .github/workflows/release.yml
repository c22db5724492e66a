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
      # Podman's overlay storage cannot lie on the job container's own.
      volumes: [/tmp]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory '*'
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Check that the tag matches the version
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: >-
          apt-get update && apt-get install -y --no-install-recommends bubblewrap chromium debootstrap dnsmasq-base
          etcd-server iproute2 mmdebstrap netavark podman prometheus python3-venv python3-yaml systemd-container
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: tools/release-check.sh upgrade programs deploy systemd clients console
        env:
          # Debian 12's etcd refuses to start on ARM64 without this.
          ETCD_UNSUPPORTED_ARCH: arm64
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: dist/starling*

  images:
    needs: packages
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: dist
      - name: Build the image from the tarball, and run the demo in it
        run: |
          version=${GITHUB_REF_NAME#v}
          mkdir dist/package
          tar -xzf dist/starling-*-linux-*.tar.gz --strip-components=1 -C dist/package
          docker build -f deploy/container/Dockerfile --build-context package=dist/package -t "starling:$version" .
          docker run --rm "starling:$version" demo
          docker save -o "starling-$version-image-$(uname -m).tar" "starling:$version"
          gzip starling-*-image-*.tar
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.runner }}
          path: starling-*-image-*.tar.gz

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
    needs: [ci, packages, images, macos-archive]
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
