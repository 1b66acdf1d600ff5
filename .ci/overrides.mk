# Read after the Makefile by .ci/run. `cargo clippy` and `cargo doc` each spend minutes on checking the AWS SDK again,
# so CI runs the same linters against the dependencies that it has built for the tests.

export RUSTC_WORKSPACE_WRAPPER := $(CURDIR)/.ci/rustc-for-tests

CLIPPY = RUSTC_WORKSPACE_WRAPPER="$(CURDIR)/.ci/clippy-as-rustc" nice $(CARGO) build $(EVERYTHING) --all-targets
DOCUMENT = RUSTDOC="$(CURDIR)/.ci/rustdoc-as-doctest" DOCUMENT_INTO="$(DOCS)" nice $(TEST) --doc

# The tests are built first, because they then wait for minutes while everything else runs.
lint rustdoc: built
