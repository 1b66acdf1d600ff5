"""The probe of Lambda's CPU quota."""

from ..cloud import expect
from ..scenario import Scenario
from .common import probe
from .long_calls import target_timeout

MB_PER_VCPU = 1769
SPIN_SECONDS = 5


def cpu_quota(test: Scenario) -> str:
    """The target has the reader's architecture and memory."""
    with target_timeout(test):
        error, found = test.cloud.invoke(f"{test.name}-target", {"spin": SPIN_SECONDS})
    expect(not error, f"the target failed: {found}")
    size = test.cloud.client("lambda").get_function_configuration(FunctionName=f"{test.name}-target")["MemorySize"]
    remark = (
        f"{found['share']:.1%} of a core on {found['machine']} at {size} MB, where {size / MB_PER_VCPU:.1%} is "
        f"assumed; stopped for up to {found['longest_stop'] * 1000:.0f} ms"
    )
    expect(0.8 <= found["share"] * MB_PER_VCPU / size <= 1.25 and found["longest_stop"] < 0.25, remark)
    return remark


# Not as a decorator: `probe` has no annotations, and would erase its own.
probe(cpu_quota)
