# Checks that need builds of their own. They run weekly and before a release.
# All seeds here are fixed, or a tag could fail after its rehearsal has passed. deployment.yml plays new ones.
name: Long explorations, interoperation and single features

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    name: make ${{ matrix.target }}
    strategy:
      fail-fast: false
      matrix:
        target:
          - simulate NAME=full
          - mutants
          - upgrade
          - interop
          - postgres
          - e2e E2E=archive_page
          - e2e E2E=deploying_again
          - clocks LIBFAKETIME=/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1
          - features FEATURES="test-util kinesis dynamodb-lease dynamodb-streams lambda sqs esm otel cli"
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          # `upgrade` and `deploying_again` take the last release from the history.
          fetch-depth: 0
      - run: rustup toolchain install "$(cat .ci/rust-version)" --profile minimal --component clippy,rustfmt && rustup default "$(cat .ci/rust-version)"
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version-file: .node-version
      - if: matrix.target == 'upgrade'
        uses: opentofu/setup-opentofu@a1320f892987e89d278cc92dc5adc984fb93aca4 # v2.0.2
        with:
          tofu_version: 1.11.5
          tofu_wrapper: false
      # The runner's image has PostgreSQL, but not on the PATH, and no PgBouncer.
      - if: matrix.target == 'postgres'
        run: |
          printf '%s\n' /usr/lib/postgresql/*/bin >>"$GITHUB_PATH"
          sudo apt-get update && sudo apt-get install --yes pgbouncer
      - if: startsWith(matrix.target, 'clocks')
        run: sudo apt-get update && sudo apt-get install --yes libfaketime
      - run: make ${{ matrix.target }}
