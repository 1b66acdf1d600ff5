# The measurements behind `make bench NAME=…`. docs/internals/measurements.md has the results on which the manual relies.

BENCHES := read transactions conflicts backfill repairs takeover capacity archive otel calls
.PHONY: $(BENCHES:%=bench-%)

bench-%:
	$(error NAME must be one of: $(BENCHES))

BENCH := $(CARGO) bench --locked --all-features --bench
# Shares the tests' dependencies, and optimises only the workspace.
DEV_BENCH := $(CARGO) bench $(EVERYTHING) --profile dev $(OPTIMISED) --bench

# Throughput against a bare loop, and the table of budgets. ARGS="RECORDS PAIRS BYTES"; SOURCE=dynamodb for a table.
# It measures a copy, because `cargo bench` replaces $(RELEASED) with a build of its own profile and features.
bench-read: released
	cp "$(RELEASED)" "$(RELEASED)-measured"
	SHARD_PROCESSOR="$(RELEASED)-measured" $(BENCH) read -- $(ARGS)

# Exactly-once writes against a bare loop of the same transactions. ARGS="RECORDS PAIRS".
bench-transactions:
	$(BENCH) transactions -- $(ARGS)

# Shards that share an item, beside the last release. ARGS="SECONDS counter version disjoint live sparse puts varying" selects.
bench-conflicts: old-released released
	OLD_PROCESSOR="$(OLD_RELEASED)" SHARD_PROCESSOR="$(RELEASED)" $(DEV_BENCH) conflicts -- $(ARGS)

# Backfills of 100,000 and 1,000,000 large items, and of 500,000 small ones, against a bare loop. ITEMS=50000 for others.
bench-backfill:
	$(TEST) $(OPTIMISED) --test process backfill::bench -- --ignored --nocapture

# The pause of `redrive --unpark`: with the real tool, and in virtual time after PARKED_SECONDS (3600, which needs 8 GB).
bench-repairs:
	$(CARGO) test --locked --profile capacity --test process pause_of_the_real_tool -- --ignored --nocapture
	SEED=$(or $(SEED),8101) PARKED_SECONDS=$(or $(PARKED_SECONDS),3600) \
		$(CARGO) test --locked --profile capacity --lib unpark::measured -- --include-ignored --nocapture --test-threads 1

# Hand-overs, and take-overs after a kill, on real processes.
bench-takeover:
	$(BENCH) takeover

# This build and the last release under Lambda's CPU and memory limits. ARGS=--help lists the options.
bench-capacity: old-released released
	$(CARGO) run --locked --profile capacity --package leasehold-capacity -- \
		--baseline "$(OLD_RELEASED)" --current "$(RELEASED)" $(ARGS)

OLD_RELEASED_ARCHIVE := $(OLD_BUILD)/leasehold-archive-$(OLD)

# examples/archive under the same limits, beside the last release's, `count` and compression alone (6 min, after a wait of
# up to 5 for a window). With an example, the stand-ins share the tests' dependencies.
bench-archive: old-released released
	$(call once,$(OLD_RELEASED_ARCHIVE),$(BUILD_OLD) --locked --release --package leasehold-archive && \
		cp "$(OLD_BUILD)/release/leasehold-archive" "$(OLD_RELEASED_ARCHIVE)")
	$(CARGO) build --locked --release --package leasehold-archive
	$(CARGO) build $(EVERYTHING) --config profile.dev.package.leasehold-capacity.opt-level=2 --bin leasehold-capacity --example archive
	"$(TARGET)/debug/leasehold-capacity" --current "$(RELEASED)" --archive "$(TARGET)/release/leasehold-archive" \
		--baseline "$(OLD_RELEASED_ARCHIVE)" $(ARGS)

ROTEL_VERSION := 0.0.1a15
ROTEL := $(TARGET)/tools/rotel-$(ROTEL_VERSION)

OTEL_PYTHON_VERSION := 1.46.1
OTEL_PYTHON := $(TARGET)/tools/opentelemetry-$(OTEL_PYTHON_VERSION)

# The export through a real collector and from a Python target, and what a broken collector costs.
bench-otel: tools
	@$(call pip-into,$(ROTEL),--no-deps rotel==$(ROTEL_VERSION))
	@$(call pip-into,$(OTEL_PYTHON),opentelemetry-exporter-otlp-proto-http==$(OTEL_PYTHON_VERSION))
	OTEL_PYTHON="$(OTEL_PYTHON)" ROTEL_AGENT="$(ROTEL)/rotel/rotel-agent" \
		$(TEST) --test process otel::measured -- --ignored --nocapture --test-threads 1

# The function's calls against moto, with their price. ARGS=--help lists the options.
bench-calls: tools released
	PYTHONPATH=tools:tests/deploy python tests/deploy/counted_cost.py --binary "$(RELEASED)" $(ARGS)
