#!/bin/sh
# Stands in for cargo in the tests of cargo-lambda: what would be compiled comes from the folder $BINARIES.
# `cargo lambda watch` calls it too, through $CARGO.
set -eu

case "$*" in
    "metadata "*) exec "$REAL_CARGO" "$@" ;;
    "build "*"--bin shard-processor"*) ;;
    "run "*"--bin shard-processor"*) exec "$BINARIES/shard-processor" ;;
    "run "*"--example local --"*)
        while [ "$1" != -- ]; do shift; done
        shift
        exec "$BINARIES/examples/local" "$@"
        ;;
    "lambda build "*"--bin shard-processor"*)
        mkdir -p target/lambda/shard-processor
        # Like a real build's, it has no symbols. They would double the time to compress it.
        strip -o target/lambda/shard-processor/bootstrap "$BINARIES/shard-processor"
        ;;
    "lambda deploy "*) exec cargo-lambda "$@" --endpoint-url "$AWS_ENDPOINT_URL" ;;
    "lambda watch "* | "lambda invoke "*) exec cargo-lambda "$@" ;;
    *)
        echo "$0 has no stand-in for: cargo $*" >&2
        exit 2
        ;;
esac
