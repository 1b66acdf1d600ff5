"""One function for each assumption that can be observed, named as in docs/internals/assumptions.md.

They run after the scenario, in the order of that page, with the stream paused. Each raises if its assumption is broken,
and may return a remark.
"""

# Importing a module registers its probes. The order is that of the page.
from . import kinesis, fan_out, dynamodb, dynamodb_streams, transactions, cpu, functions, recovery, destinations, archive, cloudwatch, cloudformation, stack_updates
from .common import PROBES
