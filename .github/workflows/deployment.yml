# The checks of the ways to deploy that are too slow for each push. None uses an AWS account.
name: Deployment checks

on:
  schedule:
    - cron: "17 4 * * 1"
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
          - build
          - template-lifecycle
          - template-security
          - new-project
          - terraform
          - cdk
          - -o lint features FEATURES="kinesis dynamodb-lease lambda sqs esm cli"
          - smoke-aws ENDPOINT=local YES=1
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.95.0 --profile minimal --component clippy,rustfmt && rustup default 1.95.0
      - if: matrix.target == 'terraform'
        uses: opentofu/setup-opentofu@v1
        with:
          tofu_version: 1.11.5
          tofu_wrapper: false
      - run: make ${{ matrix.target }}
