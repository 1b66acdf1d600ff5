"""A local AWS account with a stream and a lease table, for running the real function and the real tool."""

import hashlib
import json
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

from werkzeug import Request, Response

from local_aws import BINARY, RUN_SECONDS, LocalAws, Run
from stack import ACCOUNT, REGION

HERE = Path(__file__).parent
TOOL = Path(BINARY).with_name("leasehold")
SETTINGS = {"LEASEHOLD_STREAMS": "orders", "LEASEHOLD_TABLE": "leases", "LEASEHOLD_ON_FAILURE_BUCKET_OWNER": ACCOUNT}


def aggregate(key: str, *payloads: str) -> bytes:
    """A KPL aggregate of short payloads with one partition key."""

    def field(number: int, value: bytes) -> bytes:
        return bytes([number << 3 | 2, len(value)]) + value

    records = b"".join(field(3, b"\x08\x00" + field(3, payload.encode())) for payload in payloads)
    message = field(1, key.encode()) + records
    return b"\xf3\x89\x9a\xc2" + message + hashlib.md5(message).digest()


class Account(LocalAws):
    """Has the stream `orders` and the table `leases`. The access key `denied` has no permissions."""

    def __init__(self, test: unittest.TestCase, shards: int = 1) -> None:
        super().__init__(test)
        folder = tempfile.TemporaryDirectory()
        test.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        self.target_events: list[Any] = []
        self.client("kinesis").create_stream(StreamName="orders", ShardCount=shards)
        self.create_table("leases", "lease_key")

    def create_table(self, name: str, key: str) -> None:
        self.client("dynamodb").create_table(
            TableName=name,
            BillingMode="PAY_PER_REQUEST",
            AttributeDefinitions=[{"AttributeName": key, "AttributeType": "S"}],
            KeySchema=[{"AttributeName": key, "KeyType": "HASH"}],
        )

    def create_source_table(self, name: str) -> None:
        self.create_table(name, "id")
        view = {"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"}
        self.client("dynamodb").update_table(TableName=name, StreamSpecification=view)

    def put_record(self, key: str, data: bytes) -> None:
        self.client("kinesis").put_record(StreamName="orders", PartitionKey=key, Data=data)

    def put_row(self, key: str, **attributes: Any) -> None:
        self.client("dynamodb").put_item(TableName="leases", Item={"lease_key": {"S": key}, **attributes})

    def load_rows(self, version: str, situation: str, prefix: str = "") -> None:
        """Puts the stored rows whose names begin with `situation`, with `prefix` before their keys and live leases."""
        rows = json.loads((HERE / version / "rows.json").read_text())
        for name, row in rows.items():
            if name.startswith(situation):
                lease = {"lease_expiry": {"N": "9" * 13}} if "lease_owner" in row else {}
                key = {"lease_key": {"S": prefix + row["lease_key"]["S"]}}
                self.client("dynamodb").put_item(TableName="leases", Item=row | lease | key)

    def serve(self, environ: dict[str, Any], start_response: Any) -> Any:
        if "Credential=denied/" in environ.get("HTTP_AUTHORIZATION", ""):
            Request(environ).get_data()
            return Response('{"__type": "AccessDeniedException"}', status=400)(environ, start_response)
        return super().serve(environ, start_response)

    def target(self, event: Any) -> Response:
        self.target_events.append(event)
        return super().target(event)

    def run_function(self, **settings: str) -> Run:
        """Invokes the function once. The names of `settings` lack the prefix LEASEHOLD_."""
        settings = {"HANDLER": "count", "START_AT": "trim_horizon"} | settings
        return self.invoke(SETTINGS | {f"LEASEHOLD_{name}": value for name, value in settings.items()})

    def run_tool(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        environment = {
            "AWS_ACCESS_KEY_ID": "operator",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_REGION": REGION,
            "AWS_ENDPOINT_URL": f"http://{self.address}",
            "AWS_EC2_METADATA_DISABLED": "true",
            "HOME": str(self.folder),
        }
        return subprocess.run(
            [TOOL, *arguments],
            env=environment | SETTINGS | variables,
            cwd=self.folder,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=RUN_SECONDS,
            check=False,
        )


def json_lines(text: str) -> list[Any]:
    return [json.loads(line) for line in text.splitlines()]
