"""The smoke test's report of negotiated protocols. The stand-ins have no TLS, so a local run does not cover it."""

import sys
import unittest

from stack import ROOT

sys.path.append(str(ROOT / "tools"))
from smoke import protocols


class Protocols(unittest.TestCase):
    def test_each_host_is_listed_once(self) -> None:
        kinesis = {"message": protocols.MESSAGE, "host": "kinesis", "protocol": "HTTP/2", "max_streams": 5}
        table = {"message": protocols.MESSAGE, "host": "dynamodb", "protocol": "HTTP/1.1"}
        self.assertEqual(
            protocols.describe([kinesis, {"handled": []}, table, kinesis])[1:],
            ["  dynamodb  HTTP/1.1", "  kinesis   HTTP/2, at most 5 streams per connection"],
        )

    def test_the_function_logs_the_line_that_is_read(self) -> None:
        source = " ".join((ROOT / "src/aws/http/connect.rs").read_text().split())
        self.assertIn(f'host, protocol, max_streams, "{protocols.MESSAGE}"', source)
