"""The DynamoDB guide's stack on a table that already has items."""

import re

from emulator import ROOT, manual, orders
from scenario import Scenario


class Backfill(Scenario):
    def test_a_new_stack_starts_from_the_tables_items(self):
        with self.emulator("backfill") as emulator:
            emulator.step("deploy without a schedule, on a table with items")
            orders.create_orders(emulator)
            for number in range(150):
                orders.put_order(emulator, f"o-{number}", "alice" if number % 3 else "bob", 10)
            orders.prepare_view(emulator)
            [deploy] = manual.block_with(orders.TABLE_GUIDE, "sam deploy")
            emulator.run(f"{deploy} ScheduleState=DISABLED")
            self.assertIn("has items", emulator.run(f"leasehold --function {orders.TABLE_STACK} check 2>&1"))

            emulator.step("backfill while the table changes")
            plan, apply = manual.block_with(orders.TABLE_GUIDE, "backfill --apply")
            self.assertIn("Commits: totals", emulator.run(plan))
            orders.put_order(emulator, "o-0", "bob", 30)
            backfill = emulator.spawn(f"{apply} --margin 5")
            orders.put_order(emulator, "o-1", "bob", 5)
            self.assertIn("Delivered 150 items", emulator.finish(backfill))

            emulator.step("enable the schedule, and read the changes since")
            orders.put_order(emulator, "o-new", "carol", 7)
            guide = (ROOT / orders.TABLE_GUIDE).read_text("utf-8")
            [enable] = re.findall(r"`(leasehold [^`]+ ScheduleState=ENABLED)`", guide)
            emulator.run(enable)
            emulator.wait_for("carol's total", lambda: "carol" in orders.totals(emulator))
            self.assertEqual(orders.totals(emulator), {"alice": 990, "bob": 525, "carol": 7})
