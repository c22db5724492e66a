name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # Some tests need root and network namespaces.
    container:
      image: rust:1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The same Node.js as in the release workflow.
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: .ci/run

  manual:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo install --locked mdbook --version 0.5.4
      - run: mdbook build docs
      - run: mdbook build docs/internals
      - uses: actions/upload-artifact@v4
        with:
          name: manual
          path: target/book

  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo run --locked -- demo
      # The tests of the node and the CLI rely on Linux's namespaces and /proc.
      - run: cargo test --locked --no-fail-fast -p starling-crdt -p starling-store -p starling-api
      - run: cargo test --locked -p starling-simulations --lib

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories licenses sources

  minimum-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the rust-version of Cargo.toml
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal
          rustup default "$version"
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: cargo build --locked --workspace

  rustdoc:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: sudo apt-get -q update && sudo apt-get -qy install protobuf-compiler libprotobuf-dev
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: tools/release-check.sh rustdoc lint

  containers:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: sudo apt-get -q update && sudo apt-get -qy install python3-yaml
      - name: Build the image from source, and install its binary
        run: |
          image=$(docker compose -f deploy/container/compose.yaml config --images | sort -u)
          docker build -f deploy/container/Dockerfile -t "$image" .
          sudo docker cp "$(docker create "$image"):/usr/local/bin/starling" /usr/local/bin/
      - name: Compare the chart with its manifest, and run the manual's Compose commands
        run: python3 tools/release/container_guide.py

  deploy-files:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: pipx run kubernetes-validate --strict deploy/container/kubernetes*.yaml
      - run: docker run --rm -v "$PWD/deploy/monitoring:/rules:ro" --entrypoint promtool prom/prometheus:v2.42.0 test rules /rules/alerts.test.yml
