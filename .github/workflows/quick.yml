# The linters and the default tests. The other tiers of .ci/run need a privileged host.
name: Quick checks

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: quick-${{ github.ref }}
  cancel-in-progress: true

jobs:
  quick:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      # .ci/run installs its tools as root on Debian. The version is rust-version of Cargo.toml.
      image: rust:1.100-bookworm
      # Tests leave orphaned processes, which an init process must reap.
      options: --init
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Let root use the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/run quick
