#!/bin/sh
# Stands in for cargo in the tests of the manual: what would be compiled comes from the folder $BINARIES.
# `cargo lambda watch` calls it too, through $CARGO.
set -eu

# Like a real build's, the function has no symbols. They would double the time to compress it.
build_function() {
    folder=${CARGO_TARGET_DIR:-target}/lambda/$1
    mkdir -p "$folder"
    exec strip -o "$folder/bootstrap" "$2"
}

# Like cargo, it announces the program, so that a test can count restarts.
run_binary() {
    echo "     Running \`$1\`" >&2
    exec "$1"
}

report_binary() {
    exec printf '{"target":{"name":"%s"},"executable":"%s"}\n' "$1" "$2"
}

# The emulator's SAM has its own stand-in for cargo-lambda, which calls `cargo build`.
if [ -n "${__SAM_CLI_APP_DIR-}" ] && [ "${1-}" = lambda ]; then exec cargo-lambda "$@"; fi

# In a project that the manual generates.
project=${PWD##*/}
case $project in
    order-counts) example=$BINARIES/examples/rust-handler ;;
    order-archive) example=$BINARIES/examples/archive ;;
    balances) example=$BINARIES/examples/payments ;;
    order_counts)
        # Any edit makes a bad release: the ready-made reader fails each run, because this stack names no handler.
        example=$BINARIES/examples/rust-handler
        cmp -s src/main.rs ../leasehold/examples/rust-handler/template/src/main.rs || example=$BINARIES/shard-processor
        ;;
    *) example= ;;
esac
if [ -n "$example" ]; then
    if [ -n "${BUILD_PROJECT-}" ]; then exec "$REAL_CARGO" "$@"; fi
    case "$*" in
        run | "run "*) run_binary "$example" ;;
        "build "*) report_binary "$project" "$example" ;;
        "add "*) exec "$REAL_CARGO" "$@" ;;
        "update leasehold") exit ;;
        "lambda build "*) build_function "$project" "$example" ;;
    esac
fi

case "$*" in
    "metadata "*) exec "$REAL_CARGO" "$@" ;;
    "install "*"--bin leasehold"*) ln -sf "$BINARIES/leasehold" .venv/bin/leasehold ;;
    "build "*"--message-format="*) report_binary shard-processor "$BINARIES/shard-processor" ;;
    "build "*"--bin shard-processor"*) ;;
    "run "*"--bin shard-processor"*) run_binary "$BINARIES/shard-processor" ;;
    "run --example service") exec "$BINARIES/examples/service" ;;
    "run "*"--example local --"*)
        while [ "$1" != -- ]; do shift; done
        shift
        exec "$BINARIES/examples/local" "$@"
        ;;
    "lambda build "*"--bin shard-processor"*) build_function shard-processor "$BINARIES/shard-processor" ;;
    "lambda deploy "*) exec cargo-lambda "$@" --endpoint-url "$AWS_ENDPOINT_URL" ;;
    "lambda new "* | "lambda watch "* | "lambda invoke "*) exec cargo-lambda "$@" ;;
    *)
        echo "$0 has no stand-in for: cargo $*" >&2
        exit 2
        ;;
esac
