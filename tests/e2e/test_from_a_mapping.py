"""Types the route with an overlap of docs/guides/migration.md, for a mapping with an alias and a filter."""

import json
import re
import textwrap
import time

from emulator import ROOT, manual, orders
from scenario import Scenario

PAGE = (ROOT / "docs/guides/migration.md").read_text("utf-8")
TITLES = ("Prepare", "Switch", "With an overlap", "Finish")
ROUTE = "".join(PAGE.partition(f"# {title}\n")[2].partition("\n##")[0] for title in TITLES)
PATTERNS = [json.dumps({"data": {"type": [kind]}}) for kind in ("buy", "sell")]
CRITERIA = {"Filters": [{"Pattern": pattern} for pattern in PATTERNS]}


class FromAMapping(Scenario):
    def test_a_wrong_filter_is_found_early_and_no_record_is_lost(self):
        _build, (listing, settings), (prepare, check), (state,), (enable,), (watch,) = manual.blocks(ROUTE)
        [printed] = map(textwrap.dedent, re.findall(r"```yaml\n(.+?) *```", ROUTE, re.S))
        with self.emulator("migration") as emulator:
            emulator.step("read the mapping's settings")
            self.create_the_mapping(emulator)
            uuid = emulator.run(listing).split()[0]
            self.assertEqual(json.loads(emulator.run(settings.replace("UUID", uuid)))["FilterCriteria"], CRITERIA)

            emulator.step("deploy the mapping's whole criteria")
            file = emulator.folder / "parameters.yaml"
            file.write_text(f"{printed}Filter: '{json.dumps(CRITERIA)}'\n")
            emulator.run(prepare)
            self.assertRegex(emulator.run(f"{check} || echo exit $?"), "every run fails.+backslashes.+\nexit 2")

            emulator.step("deploy its patterns")
            [query] = manual.block_with("docs/guides/migration.md", "FilterCriteria.Filters")
            patterns = ", ".join(emulator.run(query.replace("UUID", uuid)).splitlines())
            file.write_text(f"{printed}Filter: '{{\"$or\": [{patterns}]}}'\n")
            emulator.run(prepare)
            # The mapping is still live, as the guide intends. That is the only warning.
            [warning] = (line for line in emulator.run(check).splitlines() if "warning" in line)
            self.assertRegex(warning, f"mapping {uuid} .+TWICE.+migration")
            self.assertRegex(emulator.run(f"{check} --strict || echo exit $?"), "\\nexit 6\\n$")

            emulator.step("disable the mapping, and put records that nobody reads")
            emulator.client("lambda").update_event_source_mapping(UUID=uuid, Enabled=False)
            emulator.wait_for("the mapping to stop", lambda: "Disabled" in emulator.run(state.replace("UUID", uuid)))
            self.assertNotIn("warning", emulator.run(check))
            start = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() - 6 * 60))
            buy, view, sell = (json.dumps({"type": kind}) for kind in ("buy", "view", "sell"))
            for data in buy, view, sell:
                emulator.client("kinesis").put_record(StreamName="orders", PartitionKey="a", Data=data)

            emulator.step("start the reader")
            emulator.run(re.sub(r"StartAt=\S+", f"StartAt={start}", enable))
            self.watch_until(emulator, watch, "1 held by")
            emulator.wait_for("the last record", lambda: sell in orders.delivered(emulator))
            self.assertEqual(orders.delivered(emulator), [buy, sell])

    def create_the_mapping(self, emulator):
        orders.prepare_stream(emulator)
        functions = emulator.client("lambda")
        version = functions.publish_version(FunctionName=orders.STREAM_TARGET)["Version"]
        alias = functions.create_alias(FunctionName=orders.STREAM_TARGET, Name="live", FunctionVersion=version)
        stream = emulator.client("kinesis").describe_stream(StreamName="orders")["StreamDescription"]
        functions.create_event_source_mapping(
            EventSourceArn=stream["StreamARN"],
            FunctionName=alias["AliasArn"],
            StartingPosition="TRIM_HORIZON",
            FilterCriteria=CRITERIA,
        )
