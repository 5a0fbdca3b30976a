# Builds the Debian package and the static binary of a tag, and attaches them to the workflow run.
name: Release build

on:
  push:
    tags: ["*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    # The package needs at least the C library that it was built with. The version is rust-version of Cargo.toml.
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Let root use the checkout
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Build the package
        run: |
          tuning/package/build
          install -D -m 644 -t target/artifacts target/debian/rollcall_*.deb
      - name: Build the static binary
        run: |
          program=$(tuning/package/program --static)
          "$program" --version
          strip --strip-debug -o "target/artifacts/rollcall-linux-$(uname -m)" "$program"
      - name: Write the checksums
        working-directory: target/artifacts
        run: sha256sum rollcall* >SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: rollcall-${{ github.ref_name }}
          path: target/artifacts
          if-no-files-found: error
