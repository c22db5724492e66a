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
      - run: .ci/run

  deploy-files:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: docker compose -f deploy/container/compose.yaml config --quiet
      - run: pipx run kubernetes-validate --strict deploy/container/kubernetes.yaml
      - run: shellcheck deploy/package.sh deploy/debian/*
      - run: docker run --rm -v "$PWD/deploy/monitoring:/rules:ro" --entrypoint promtool prom/prometheus:v2.42.0 test rules /rules/alerts.test.yml
