# A tag such as v0.1.0 drafts a release with the files of `make dist`: a bundle for each platform of the tool, the
# function's zip for both architectures, and their checksums. A run that is started by hand is a rehearsal, and drafts nothing.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  slow:
    uses: ./.github/workflows/slow.yml

  check:
    name: version, advisories and licences
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Check that the tag is the crate's version
        if: github.event_name == 'push'
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: make deny

  function:
    strategy:
      fail-fast: false
      matrix:
        arch: [aarch64, x86_64]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: make function ARCH=${{ matrix.arch }}
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: function-${{ matrix.arch }}
          path: target/lambda-${{ matrix.arch }}/shard-processor/bootstrap
          if-no-files-found: error

  tool:
    strategy:
      fail-fast: false
      matrix:
        include:
          # The Makefile's TOOL_GLIBC, not the runner, decides which glibc the tool needs.
          - { platform: x86_64-linux, runner: ubuntu-24.04 }
          - { platform: aarch64-linux, runner: ubuntu-24.04-arm }
          - { platform: x86_64-macos, runner: macos-15-intel }
          - { platform: aarch64-macos, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - run: make released-tool
      - run: target/release/leasehold --version
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: tool-${{ matrix.platform }}
          path: target/release/leasehold
          if-no-files-found: error

  # Artifacts are fetched by name, never by pattern: no other job of this run can add a file to the release.
  dist:
    needs: [function, tool]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: rustup default "$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)"
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: function-aarch64
          path: out/built/function-aarch64
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: function-x86_64
          path: out/built/function-x86_64
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: tool-x86_64-linux
          path: out/built/tool-x86_64-linux
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: tool-aarch64-linux
          path: out/built/tool-aarch64-linux
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: tool-x86_64-macos
          path: out/built/tool-x86_64-macos
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: tool-aarch64-macos
          path: out/built/tool-aarch64-macos
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version-file: .node-version
      - run: make dist
        env:
          # The bundles deploy the first.
          FUNCTION_BINARY: >-
            out/built/function-aarch64/bootstrap
            out/built/function-x86_64/bootstrap
          TOOL_BINARY: >-
            out/built/tool-x86_64-linux/leasehold
            out/built/tool-aarch64-linux/leasehold
            out/built/tool-x86_64-macos/leasehold
            out/built/tool-aarch64-macos/leasehold
      - name: Take the notes from the changelog
        run: PYTHONPATH=tools python3 -m dist.notes "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME" >out/dist/notes.md
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: dist
          path: out/dist
          if-no-files-found: error

  draft:
    # Not the kind of ref, because a run that is started by hand can select a tag.
    if: github.event_name == 'push'
    needs: [ci, slow, check, dist]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
        with:
          name: dist
      - run: sha256sum --check --strict SHA256SUMS
      - run: >-
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md SHA256SUMS
          "shard-processor-$GITHUB_REF_NAME"-{aarch64,x86_64}.zip
          "leasehold-$GITHUB_REF_NAME"-{aarch64,x86_64}-{linux,macos}.tar.gz
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
