"""`make stack` after the build: deploys both examples, feeds them, and opens a shell."""

import socket
import sys
from pathlib import Path

from . import orders, shell
from .instance import Emulator

SUGGESTIONS = """
Two stacks are running on an emulator of AWS at {endpoint}. In this shell, leasehold, sam and aws reach only that.

{table_stack} keeps exactly-once totals of the table `orders`. Change an order, and see the total follow:
  aws dynamodb put-item --table-name orders --item '{item}'
  aws dynamodb scan --table-name totals --query 'Items[].[customer.S,cents.N]' --output text
  leasehold --function {table_stack} status

{stream_stack} passes the Kinesis stream `orders` to a Python function:
  leasehold put orders --data '{{"hello":2}}'
  tail logs/{stream_target}.log
  leasehold --function {stream_stack} status
  tail logs/{stream_stack}.log

`exit` ends everything, and deletes this folder.
"""
CHANGED_ORDER = '{"id":{"S":"o-1"},"customer":{"S":"alice"},"cents":{"N":"900"}}'


def run(binaries: Path, listener: socket.socket) -> int:
    """Returns the shell's status."""
    with Emulator.start(binaries, "stack", listener) as emulator:
        emulator.step(f"deploy {orders.STREAM_STACK} and {orders.TABLE_STACK} with SAM, which takes up to a minute")
        orders.deploy_both(emulator)

        emulator.step("put two orders of alice, for 250 and 100 cents")
        orders.put_order(emulator, "o-1", "alice", 250)
        orders.put_order(emulator, "o-2", "alice", 100)
        emulator.wait_for("the first total", lambda: orders.totals(emulator).get("alice") == 350)
        emulator.step(f"alice's total is {orders.totals(emulator)['alice']} cents")

        # The stack starts at `latest`, so it would skip a record that comes before its first run.
        emulator.wait_for("a run to take the stream", lambda: orders.is_held(emulator, orders.STREAM_STACK))
        emulator.run("""leasehold put orders --data '{"hello":1}'""")
        [record] = emulator.wait_for("the first record", lambda: orders.delivered(emulator))
        emulator.step(f"{orders.STREAM_TARGET} has received {record}")

        suggestions = SUGGESTIONS.format(
            endpoint=emulator.endpoint,
            item=CHANGED_ORDER,
            table_stack=orders.TABLE_STACK,
            stream_stack=orders.STREAM_STACK,
            stream_target=orders.STREAM_TARGET,
        )
        print(suggestions, file=sys.stderr)
        return shell.run(emulator.folder, emulator.environment)
