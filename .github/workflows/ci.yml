name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The tests make network namespaces and mount loop devices, and the gate installs Debian's packages.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/peers/go.mod
          cache: false
      - uses: actions/cache@v5
        with:
          path: ~/.cache/pinfold-*
          key: gate-${{ hashFiles('tests/peers/go.sum', 'tests/old_build.sh') }}
          restore-keys: gate-
      - name: Prepare
        run: |
          apt-get update && apt-get install -y --no-install-recommends python3-venv
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run

  msrv:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - run: .ci/msrv
