# Builds the Debian package and the static binary of a tag for x86-64 and aarch64, and attaches them to its release.
name: Release build

on:
  push:
    tags: ["*"]

permissions:
  contents: read

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          if [ "${GITHUB_REF_NAME#v}" != "$version" ]; then
            echo "the tag is $GITHUB_REF_NAME, but Cargo.toml has version $version" >&2
            exit 1
          fi

  build:
    needs: version
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    # The package needs at least the C library that it was built with. The version is rust-version of Cargo.toml.
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v7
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
      - name: Check that both programs start a node
        run: |
          for program in target/package/rollcall target/artifacts/rollcall-linux-*; do
            "$program" --data-dir "$(mktemp -d)" &
            timeout 60 sh -c "until $program ready; do sleep 1; done"
            kill "$!"
            wait "$!"
          done
      - uses: actions/upload-artifact@v7
        with:
          name: rollcall-${{ matrix.runner }}
          path: target/artifacts
          if-no-files-found: error

  # A job of its own, so that no build script runs with a token that can write.
  publish:
    needs: [version, build]
    # If one platform fails, the files of the other are still attached, and the run is reported as failed.
    if: ${{ !cancelled() && needs.version.result == 'success' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - name: Write the checksums
        run: sha256sum rollcall* >SHA256SUMS
      - name: Attach the files to the release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          if gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1; then
            gh release upload "$GITHUB_REF_NAME" --clobber rollcall* SHA256SUMS
          else
            changelog=$GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/docs/CHANGELOG.md
            gh release create "$GITHUB_REF_NAME" --verify-tag --notes "See the [changelog]($changelog)." rollcall* SHA256SUMS
          fi
