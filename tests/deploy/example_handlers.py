"""Calls the examples' handlers without a reader, beside a stand-in for DynamoDB."""

import base64
import importlib.util
import json
import logging
import os
import select
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import boto3
from moto.server import ThreadedMotoServer

from stack import ROOT

SHARD = "shardId-000000000000"
NODE = ROOT / ".venv/node"
# Answers each line, an event, with a line.
NODE_RUNTIME = """
import { createInterface } from "node:readline";
import * as recipe from "./index.mjs";
for await (const line of createInterface({ input: process.stdin })) {
  const call = recipe[process.argv[1]](JSON.parse(line));
  console.log(JSON.stringify(await call.then((reply) => ({ reply }), ({ name }) => ({ error: name }))));
}
"""


class Failed(Exception):
    """A handler has failed. The message is the name of its error."""


def records(payloads):
    return [
        {
            "eventID": f"{SHARD}:{number}",
            "kinesis": {"sequenceNumber": str(number), "data": base64.b64encode(payload).decode()},
        }
        for number, payload in enumerate(payloads)
    ]


class ExampleTest(unittest.TestCase):
    def setUp(self):
        server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
        server.start()
        self.addCleanup(server.stop)
        endpoint = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
        environment = {
            "AWS_ENDPOINT_URL_DYNAMODB": endpoint,
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
        }
        self.patch(mock.patch.dict(os.environ, environment))
        # The examples use the default session, which keeps the settings that it first saw.
        self.patch(mock.patch.object(boto3, "DEFAULT_SESSION", None))
        self.patch(mock.patch.object(logging.getLogger("werkzeug"), "disabled", True))
        self.dynamodb = boto3.client("dynamodb", endpoint_url=endpoint)
        self.resource = boto3.resource("dynamodb", endpoint_url=endpoint)
        self.tables = []
        # All of moto's servers in a process share their tables.
        self.addCleanup(self.delete_tables)

    def patch(self, patch):
        patch.start()
        self.addCleanup(patch.stop)

    def create_table(self, name, *keys):
        self.dynamodb.create_table(
            TableName=name,
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": key, "KeyType": "HASH" if key == keys[0] else "RANGE"} for key in keys],
            AttributeDefinitions=[{"AttributeName": key, "AttributeType": "S"} for key in keys],
        )
        self.tables.append(name)

    def delete_tables(self):
        while self.tables:
            self.dynamodb.delete_table(TableName=self.tables.pop())

    def items(self, table):
        return self.resource.Table(table).scan()["Items"]

    def python_handler(self, file):
        """The handler in a file of examples/. Its events and replies pass through JSON."""
        path = ROOT / "examples" / file
        spec = importlib.util.spec_from_file_location(path.stem, path)
        module = importlib.util.module_from_spec(spec)
        with mock.patch.object(sys, "path", [str(path.parent), *sys.path]):
            spec.loader.exec_module(module)
        context = mock.Mock(get_remaining_time_in_millis=lambda: 900_000)

        def call(event):
            try:
                reply = module.handler(json.loads(json.dumps(event)), context)
                return json.loads(json.dumps(reply, allow_nan=False))
            except Exception as error:
                raise Failed(type(error).__name__) from error

        return call

    def node_handler(self, file, function="handler"):
        """The same for Node, with a stand-in for `@aws-sdk/client-dynamodb`."""
        folder = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, folder)
        package = folder / "node_modules/@aws-sdk/client-dynamodb"
        package.mkdir(parents=True)
        (package / "package.json").write_text('{"exports":"./index.mjs"}')
        shutil.copy(ROOT / "tests/process/run/dynamodb_client.mjs", package / "index.mjs")
        shutil.copy(ROOT / "examples" / file, folder / "index.mjs")

        command = [NODE, "--input-type=module", "--eval", NODE_RUNTIME, function]
        node = subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")
        self.addCleanup(node.communicate)
        self.addCleanup(node.kill)

        def call(event):
            print(json.dumps(event), file=node.stdin, flush=True)
            self.assertTrue(select.select([node.stdout], [], [], 60)[0], "Node does not answer")
            outcome = json.loads(node.stdout.readline())
            if "error" in outcome:
                raise Failed(outcome["error"])
            return outcome.get("reply")

        return call
