"""What the examples do when a record, a write or a receiver fails."""

import contextlib
import hashlib
import json
import os
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

from example_handlers import SHARD, ExampleTest, Failed, records
from stack import ROOT


class Receiver(BaseHTTPRequestHandler):
    """Answers a message with the status that is its body. The address /moved accepts any request."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(200 if self.path == "/moved" else int(body))
        self.send_header("Location", "/moved")
        self.end_headers()

    do_GET = do_POST

    def log_message(self, *_):
        pass


class Webhooks(ExampleTest):
    def assert_outbox_reports(self, error, statuses):
        server = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        with mock.patch.dict(os.environ, WEBHOOK_URL=f"http://127.0.0.1:{server.server_port}/"):
            publish = self.node_handler("recipes/outbox.mjs", "publish")

        reported = dict.fromkeys(statuses)
        for status in statuses:
            image = {"id": {"S": "m-1"}, "body": {"S": str(status)}}
            try:
                publish({"Records": [{"eventName": "INSERT", "dynamodb": {"NewImage": image}}]})
            except Failed as failure:
                reported[status] = str(failure)
        self.assertEqual(reported, dict.fromkeys(statuses, error))

    def test_the_outbox_follows_no_redirect(self):
        self.assert_outbox_reports("LeaseholdUnavailable", [301, 302, 303, 307, 308])

    def test_the_outbox_waits_while_any_message_would_fail(self):
        self.assert_outbox_reports("LeaseholdUnavailable", [401, 403, 404, 405, 408, 410, 501, 502, 503, 504])
        self.assert_outbox_reports("LeaseholdThrottled", [429])

    def test_the_outbox_uses_attempts_for_a_rejected_message(self):
        self.assert_outbox_reports(None, [200, 202, 204])
        self.assert_outbox_reports("Error", [400, 409, 413, 422, 500])

    def test_the_rust_forwarder_uses_attempts_for_a_conflict(self):
        page = (ROOT / "src/handler/forwarder.md").read_text("utf-8")
        arms = re.findall(r"([\d |]+) => HandlerError::(\w+)", page)
        self.assertEqual([kind for statuses, kind in arms if "409" in statuses], ["new"])


class Recipes(ExampleTest):
    def test_the_outbox_refuses_a_quantity_that_node_rounds(self):
        order = json.dumps({"product": "tea", "quantity": 2**53 + 1}).encode()
        with self.assertRaisesRegex(Failed, "TypeError"):
            self.node_handler("recipes/outbox.mjs")({"Records": records([order]), "transactional": True})

    def fan_out_with_a_follower(self):
        self.create_table("followers", "author", "follower")
        self.create_table("timelines", "follower", "post")
        self.resource.Table("followers").put_item(Item={"author": "ann", "follower": "bob"})
        return self.node_handler("recipes/fan-out.mjs")

    def test_the_fan_out_fails_on_a_mappings_event_before_it_writes(self):
        handler = self.fan_out_with_a_follower()
        with self.assertRaisesRegex(Failed, "^LeaseholdUnavailable$"):
            handler({"Records": records([b'{"id": "p-1", "author": "ann", "text": "hello"}'])})
        self.assertEqual(self.items("timelines"), [])

    def test_the_fan_out_copies_only_utf_8(self):
        handler = self.fan_out_with_a_follower()
        post = '{"id": "p-1", "author": "ann", "text": "Müller"}'

        handler({"Records": records([post.encode()]), "transactional": True})
        with self.assertRaisesRegex(Failed, "TypeError"):
            handler({"Records": records([post.encode("latin-1")]), "transactional": True})
        self.assertEqual([item["text"] for item in self.items("timelines")], ["Müller"])


class Prices:
    """Stands in for a database, as the handler's standard output. Its first write of `failing` fails."""

    def __init__(self, failing=None):
        self.failing = failing
        self.written = []

    def write(self, text):
        price = text.partition(": ")[2]
        if price == self.failing:
            self.failing = None
            raise ConnectionError
        if price:
            self.written.append(price)


class Idempotent(ExampleTest):
    def setUp(self):
        super().setUp()
        self.create_table("ids", "id")
        self.patch(mock.patch.dict(os.environ, IDEMPOTENCY_TABLE="ids", AWS_LAMBDA_FUNCTION_NAME="orders-handler"))
        self.handler = self.python_handler("python-powertools/idempotent.py")

    def test_a_retry_writes_each_price_once_and_in_order(self):
        event = {"Records": records([b"tea=50", b"tea=100", b"tea=450"])}
        with contextlib.redirect_stdout(Prices(failing="tea=100")) as prices:
            try:
                has_failed = bool(self.handler(event)["batchItemFailures"])
            except Failed:
                has_failed = True
            self.handler(event)
        self.assertTrue(has_failed)
        self.assertEqual(prices.written, ["tea=50", "tea=100", "tea=450"])

    def test_ids_are_those_that_earlier_releases_stored(self):
        with contextlib.redirect_stdout(Prices()):
            self.handler({"Records": records([b"tea=50"])})
        digest = hashlib.md5(f'"{SHARD}:0"'.encode()).hexdigest()
        [item] = self.items("ids")
        self.assertEqual(item["id"], f"orders-handler.idempotent.handle_record#{digest}")

    def test_bisecting_is_advised_with_any_retry_limit(self):
        """Otherwise every retry has the good records too, and those repeat once their ids are gone."""
        event = {"Records": records([b"tea=50", b"\xff"])}
        with contextlib.redirect_stdout(Prices()) as prices:
            self.assertRaises(Failed, self.handler, event)
            self.delete_tables()
            self.create_table("ids", "id")
            self.assertRaises(Failed, self.handler, event)
        self.assertEqual(prices.written, ["tea=50", "tea=50"])

        for name in "README.md", "idempotent.py":
            text = (ROOT / "examples/python-powertools" / name).read_text("utf-8")
            self.assertIn("`BisectBatchOnFunctionError=true`, with or without a retry limit", text)
