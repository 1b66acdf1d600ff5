"""A longer timeout of the target function, for the probes that call it themselves."""

import contextlib
from collections.abc import Iterator

from ..scenario import Scenario
from ..stack import TARGET_TIMEOUT, configure

# Enough for a call that sleeps, spins or fills its memory.
LONG_TIMEOUT_SECONDS = 20


@contextlib.contextmanager
def target_timeout(test: Scenario, seconds: int = LONG_TIMEOUT_SECONDS) -> Iterator[None]:
    """The stream is paused, so the reader makes no call that could outlast its TargetTimeoutMs."""
    configure(test.cloud, f"{test.name}-target", Timeout=seconds)
    try:
        yield
    finally:
        configure(test.cloud, f"{test.name}-target", Timeout=TARGET_TIMEOUT)
