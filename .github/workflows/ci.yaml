name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The release workflow runs these jobs first.
  workflow_call:
  # New advisories appear without a commit.
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

jobs:
  check:
    if: github.event_name != 'schedule'
    strategy:
      fail-fast: false
      matrix:
        # The jobs of .ci/run.
        job: [files, rust, test, slow, clients, chart]
    name: ${{ matrix.job }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      REQUIRE_TOOLS: "1"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the Rust version that Cargo.toml names
        run: |
          version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
          rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
          rustup default "$version"
      - uses: Swatinem/rust-cache@v2
        if: matrix.job != 'files'
        with:
          # All but the lints use the build of the tests, which has the most dependencies.
          shared-key: ${{ matrix.job == 'rust' && 'lints' || 'build' }}
          save-if: ${{ matrix.job == 'rust' || matrix.job == 'test' }}
      - uses: actions/setup-go@v6
        if: matrix.job == 'clients' || matrix.job == 'chart'
        with:
          go-version-file: helm/test/go.mod
          cache-dependency-path: helm/test/go.sum
      - uses: actions/setup-node@v5
        if: matrix.job == 'clients'
        with:
          node-version: 20
      - uses: mamba-org/setup-micromamba@v2
      - run: .ci/run ${{ matrix.job }}
      - uses: actions/upload-artifact@v5
        if: ${{ !cancelled() && (matrix.job == 'test' || matrix.job == 'slow') }}
        with:
          name: times-and-logs-${{ matrix.job }}
          path: |
            target/test-times.tsv
            target/test-logs

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: make lint WHAT=advisories
