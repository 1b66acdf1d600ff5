"""The examples that add up records store exact totals, however the records fall into batches."""

import contextlib
import io
import json
import os
from collections import Counter
from decimal import Decimal
from typing import NamedTuple
from unittest import mock

from botocore.exceptions import ClientError, ParamValidationError

from example_handlers import SHARD, ExampleTest, Failed, records

COUNTS = "python-counts/app.py"
BALANCES = "balances/app.py"
WINDOWS = "python-windows/totals.py"
GAME = "recipes/app.py"
OUTBOX = "recipes/outbox.mjs"
ALL = frozenset({COUNTS, BALANCES, WINDOWS, GAME, OUTBOX})
NEED_TEXT = ALL - {WINDOWS, GAME}
NEED_WHOLE = ALL - {COUNTS}


class Entry(NamedTuple):
    """A record. `key`, `number` and the id `payment` are JSON, as a producer wrote them."""

    key: str
    number: str
    refused_by: frozenset = frozenset()
    payment: str = ""
    encoding: str = "utf-8"


TEA = '"tea"'
ID = '"42"'
ROWS = {
    "plain": [Entry(TEA, "2"), Entry('"coffee"', "1"), Entry(TEA, "3")],
    "refunds": [Entry(TEA, number) for number in ("5", "-9", "0", "-0", "4")],
    "15 digits": [Entry(TEA, "999999999999998"), Entry(TEA, "1"), Entry('"debt"', "-999999999999999")],
    "a subtotal beyond a double": [Entry(TEA, str(number)) for number in (2**53 - 1, 2, 1 - 2**53)],
    "prices": [Entry(TEA, "19.99", NEED_WHOLE), Entry(TEA, "4.99", NEED_WHOLE)],
    "halves": [Entry(TEA, "1.5", NEED_WHOLE), Entry(TEA, "2"), Entry(TEA, "0.5", NEED_WHOLE)],
    "long fractions": [Entry(TEA, "99999999.1", NEED_WHOLE), Entry(TEA, "2.2e-6", NEED_WHOLE)],
    "whole floats": [Entry(TEA, "450.0", {BALANCES, GAME}), Entry(TEA, "1e3", {BALANCES, GAME}), Entry(TEA, "1")],
    "quoted numbers": [Entry(TEA, '"2"', ALL), Entry(TEA, '"3"', ALL), Entry(TEA, "4")],
    "booleans": [Entry(TEA, "true", ALL), Entry(TEA, "2"), Entry(TEA, "false", ALL)],
    "no numbers": [Entry(TEA, "2"), *(Entry(TEA, number, ALL) for number in ("null", "[3]", "NaN", "Infinity", ""))],
    "a numeric key": [Entry("42", "90", NEED_TEXT), Entry("42", "10", NEED_TEXT)],
    "a key with and without quotes": [Entry('"42"', "90"), Entry("42", "10", NEED_TEXT), Entry('"042"', "1")],
    "keys that Python finds equal": [Entry("1", "3", NEED_TEXT), Entry("1.0", "3", ALL), Entry("true", "3", ALL)],
    "a null key": [Entry("null", "9", ALL), Entry("null", "1", ALL)],
    "structured keys": [Entry('{"name":"ann","level":1}', "9", ALL), Entry(TEA, "2"), Entry('["ann"]', "1", ALL)],
    "an empty key": [Entry('""', "1", ALL - {WINDOWS}), *(Entry(f'"{key}"', "5") for key in "abc")],
    "reserved names": [Entry(f'"{key}"', "1") for key in ("__proto__", "leaders", "first", "a#b.c", "__proto__")],
    "UTF-8": [Entry('"Müller"', "1"), Entry('"Möller"', "2"), Entry(r'"M\u00fcller"', "4"), Entry('"🍵"', "8")],
    "Latin-1": [Entry(key, "1", ALL, encoding="latin-1") for key in ('"Müller"', '"Möller"')],
    "a byte order mark": [Entry(TEA, "1", encoding="utf-8-sig"), Entry(TEA, "2")],
    "ties": [Entry('"d"', "1"), *(Entry(f'"{key}"', "5") for key in "cbead")],
    "a repeated payment": [Entry(TEA, "250", payment=ID), Entry(TEA, "300", payment=ID)],
    "a payment for two accounts": [Entry(TEA, "250", payment=ID), Entry('"coffee"', "250", payment=ID)],
    "a numeric payment id": [Entry(TEA, "250", {BALANCES}, payment="42"), Entry(TEA, "300", payment=ID)],
    "a corrected payment": [Entry(TEA, '"250"', ALL, payment=ID), Entry(TEA, "300", payment=ID)],
}
# Each example's fields for the key and the number.
FIELDS = {
    COUNTS: ("product", "quantity"),
    BALANCES: ("account", "amount"),
    WINDOWS: ("product", "cents"),
    GAME: ("player", "points"),
    OUTBOX: ("product", "quantity"),
}
TABLES = {
    COUNTS: [("counts", "id")],
    BALANCES: [("balances", "account"), ("payments", "id")],
    WINDOWS: [("windows", "shard", "result")],
    GAME: [("game", "id")],
    OUTBOX: [("counts", "id"), ("outbox", "id")],
}


def payloads(example, row):
    key, number = FIELDS[example]
    for index, entry in enumerate(row):
        payment = entry.payment or f'"p-{index}"'
        text = f'{{"id": {payment}, "{key}": {entry.key}, "{number}": {entry.number}}}'
        yield text.encode(entry.encoding)


def counted(example, row):
    """The stored key and the exact number of each record that must count."""
    payments = set()
    for entry in row:
        if example in entry.refused_by or entry.payment in payments:
            continue
        if example == BALANCES and entry.payment:
            payments.add(entry.payment)
        yield str(json.loads(entry.key)), Decimal(entry.number)


def refused(deliver, batch):
    """Delivers a batch, and halves it after each failure. Returns the records that fail alone."""
    try:
        deliver(batch)
    except (Failed, ClientError, ParamValidationError):
        if len(batch) == 1:
            return batch
        middle = len(batch) // 2
        return refused(deliver, batch[:middle]) + refused(deliver, batch[middle:])
    return []


def without_clocks_and_versions(item):
    varying = {"n"} if item.get("id", "").startswith("seen#") else {"expires", "version"}
    return {name: value for name, value in item.items() if name not in varying}


class Totals(ExampleTest):
    maxDiff = None

    def commit(self, handler, batches):
        def deliver(batch):
            actions = handler({"Records": batch, "transactional": True})["TransactItems"]
            for action in actions:
                # The reader ignores a null field, which boto3 refuses.
                for kind, fields in action.items():
                    action[kind] = {name: value for name, value in fields.items() if value is not None}
            if actions:
                self.dynamodb.transact_write_items(TransactItems=actions)

        return [record for batch in batches for record in refused(deliver, batch)]

    def compute_window(self, handler, batches):
        event = {"shardId": SHARD, "window": {"start": "2026-05-04T12:01:00Z"}, "state": {}}

        def deliver(batch):
            event["state"] = handler({**event, "Records": batch, "isFinalInvokeForWindow": False})["state"]

        failed = [record for batch in batches for record in refused(deliver, batch)]
        # The reader makes no final call for a window in which every record has failed.
        if event["state"]:
            with mock.patch.dict(os.environ, RESULTS_TABLE="windows"), contextlib.redirect_stdout(io.StringIO()):
                handler({**event, "Records": [], "isFinalInvokeForWindow": True})
        return failed

    def outcome(self, example, handler, batches):
        """The positions of the refused records, and the items of each table, which starts empty."""
        self.delete_tables()
        for table in TABLES[example]:
            self.create_table(*table)
        failed = (self.compute_window if example == WINDOWS else self.commit)(handler, batches)
        stored = {
            table: {item[key]: without_clocks_and_versions(item) for item in self.items(table)}
            for table, key, *_ in TABLES[example]
        }
        return [int(record["kinesis"]["sequenceNumber"]) for record in failed], stored

    def assert_exact(self, example, stored, numbers):
        if example == BALANCES:
            totals = {key: item["balance"] for key, item in stored["balances"].items()}
            self.assertEqual(len(stored["payments"]), len(numbers))
        elif example == WINDOWS:
            totals = json.loads(stored["windows"][SHARD]["totals"]) if stored["windows"] else {}
        elif example == GAME:
            game = stored["game"]
            totals = {key.removeprefix("total#"): item["n"] for key, item in game.items() if key.startswith("total#")}
            best = {player: max(points for key, points in numbers if key == player) for player, _ in numbers}
            leaders = sorted(sorted(best), key=best.get, reverse=True)[:3]
            self.assertEqual(game.get("leaders", {}).get("players", {}), {player: best[player] for player in leaders})
        else:
            totals = {key: item["sold"] for key, item in stored["counts"].items()}
        if example == OUTBOX:
            messages = [json.loads(item["body"]) for item in stored["outbox"].values()]
            self.assertCountEqual([(message["product"], message["quantity"]) for message in messages], numbers)

        sums = Counter()
        for key, number in numbers:
            sums[key] += number
        self.assertEqual(totals, dict(sums))

    def test_totals_are_exact_singly_and_in_one_batch(self):
        for example in sorted(ALL):
            handler = self.node_handler(example) if example == OUTBOX else self.python_handler(example)
            for name, row in ROWS.items():
                with self.subTest(example=example, row=name):
                    batch = records(payloads(example, row))
                    failed, stored = self.outcome(example, handler, [[record] for record in batch])
                    self.assertEqual(self.outcome(example, handler, [batch]), (failed, stored))
                    self.assertEqual(failed, [index for index, entry in enumerate(row) if example in entry.refused_by])
                    self.assert_exact(example, stored, list(counted(example, row)))

    def test_records_wait_if_their_writes_would_be_dropped(self):
        for example in COUNTS, BALANCES, GAME, "order-totals/app.py":
            with self.subTest(example), self.assertRaisesRegex(Failed, "^LeaseholdUnavailable$"):
                self.python_handler(example)({"Records": []})
        with self.assertRaisesRegex(Failed, "^LeaseholdUnavailable$"):
            self.node_handler(OUTBOX)({"Records": []})
