name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: debian:12
      # The tests make network namespaces, taps, mounts and containers.
      options: --privileged --shm-size 8g
    env:
      FALCON_CACHE: /var/cache/falcon
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates curl git make zstd
      - uses: actions/checkout@v4
        with:
          # Some tests build earlier releases.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # For the Node.js of the package that the deployment test installs.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: actions/cache@v4
        with:
          path: /var/cache/falcon
          key: falcon-${{ github.sha }}
          restore-keys: falcon-
      - run: .ci/run
