"""The emulator reports a function's failures as Lambda does, because the reader acts on their types.

It also gives each function the variables that keep the function's requests on this machine.
"""

import json
import os
import unittest
from pathlib import Path

from dist.bundle import zip_archive
from emulator import orders
from emulator.instance import Emulator
from emulator.processes import exit_on_signals

PYTHON = """
import os, time

class LeaseholdUnavailable(Exception):
    pass

def fail(error):
    raise error

def handler(event, context):
    return eval(event["run"])
"""

NODE = """
exports.handler = (event) => {
  const error = Object.assign(new Error("slow down"), { name: "LeaseholdThrottled" });
  if (event.run === "reject") return Promise.reject(error);
  throw event.run === "throw" ? error : { name: error.name, message: "not an Error" };
};
"""


class FunctionErrors(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        exit_on_signals()
        running = Emulator.start(Path(os.environ["BINARIES"]), "function-errors")
        cls.emulator = running.__enter__()
        cls.addClassCleanup(running.__exit__, None, None, None)
        cls.functions = cls.emulator.client("lambda")
        source = cls.emulator.folder / "app.py"
        source.write_text(PYTHON)
        for name in "python", "hasty":
            orders.create_target(cls.emulator, name, source)

    def error(self, function, run):
        reply = self.functions.invoke(FunctionName=function, Payload=json.dumps({"run": run}))
        self.assertEqual(reply.get("FunctionError"), "Unhandled")
        document = json.load(reply["Payload"])
        return document["errorType"], document["errorMessage"]

    def test_a_python_error_has_the_name_of_its_class(self):
        self.assertEqual(self.error("python", "{}['id']"), ("KeyError", "'id'"))
        self.assertEqual(self.error("python", "fail(LeaseholdUnavailable('a: b'))"), ("LeaseholdUnavailable", "a: b"))

    def test_a_node_error_has_its_name(self):
        role = self.functions.get_function_configuration(FunctionName="python")["Role"]
        code = {"ZipFile": zip_archive({"index.js": NODE.encode()})}
        self.functions.create_function(
            FunctionName="node", Runtime="nodejs26.x", Handler="index.handler", Timeout=30, Role=role, Code=code
        )
        for run in "reject", "throw":
            self.assertEqual(self.error("node", run), ("LeaseholdThrottled", "slow down"))
        # Node's runtime client ignores the fields of a value that is not an Error.
        self.assertEqual(self.error("node", "object"), ("object", "[object Object]"))

    def test_an_exit_is_an_exit_error(self):
        self.assertEqual(self.error("python", "os._exit(1)")[0], "Runtime.ExitError")

    def test_a_timeout_has_lambdas_type(self):
        self.functions.update_function_configuration(FunctionName="hasty", Timeout=1)
        self.assertEqual(self.error("hasty", "time.sleep(600)")[0], "Sandbox.Timedout")

    def test_a_reply_has_at_most_6_mb(self):
        reply = self.functions.invoke(FunctionName="python", Payload=json.dumps({"run": "'x' * 6_000_000"}))
        self.assertEqual(len(json.load(reply["Payload"])), 6_000_000)
        self.assertEqual(self.error("python", "'x' * 7_000_000")[0], "Function.ResponseSizeTooLarge")

    def test_a_function_gets_the_endpoint_and_the_refusing_proxy(self) -> None:
        reply = self.functions.invoke(FunctionName="python", Payload=json.dumps({"run": "dict(os.environ)"}))
        variables = json.load(reply["Payload"])
        for name in "AWS_ENDPOINT_URL", "AWS_EC2_METADATA_DISABLED", "AWS_CONFIG_FILE", "http_proxy", "https_proxy":
            self.assertEqual(variables.get(name), self.emulator.environment[name], name)
