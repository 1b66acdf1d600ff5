"""template.yaml as CloudFormation resolves it for given parameters: constraints, Rules, conditions and functions.

No offline tool evaluates Rules, so this module does. lifecycle.py compares the rest of its results with the emulator's.
"""

import re
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]

ACCOUNT, REGION = "123456789012", "us-east-1"
STACK_UUID = "5f0b1d4e-7c0a-4c56-9d6e-2b3f8a1c9e70"


def with_required(given):
    """These parameters, and those that every stack needs. Without TargetFunctionName, a test gives any timeout itself."""
    timeout = {} if given.get("TargetFunctionName") == "" else {"TargetTimeoutMs": 5000}
    return {"StreamName": "orders", "TargetFunctionName": "handle"} | timeout | given


def arn(service, resource, region=REGION):
    return f"arn:aws:{service}:{region}:{ACCOUNT}:{resource}"


class Loader(yaml.SafeLoader):
    """Reads `!Sub x` as `{"Fn::Sub": "x"}`."""

    def function(self, name, node):
        is_list = isinstance(node, yaml.SequenceNode)
        value = self.construct_sequence(node, deep=True) if is_list else node.value
        key = name if name in ("Ref", "Condition") else f"Fn::{name}"
        return {key: value.split(".") if name == "GetAtt" else value}


Loader.add_multi_constructor("!", Loader.function)
TEMPLATE = yaml.load((ROOT / "template.yaml").read_text(), Loader)
PARAMETERS = TEMPLATE["Parameters"]


class Refused(Exception):
    """CloudFormation would create nothing."""


def allows(name, value, parameters=PARAMETERS):
    """Whether a parameter's own constraints accept this text."""
    parameter = parameters[name]
    if "AllowedValues" in parameter:
        return value in map(str, parameter["AllowedValues"])
    if parameter["Type"] == "Number":
        return parameter["MinValue"] <= float(value) <= parameter.get("MaxValue", float("inf"))
    return len(value) <= parameter.get("MaxLength", 4096) and bool(re.fullmatch(parameter["AllowedPattern"], value))


class Stack:
    """A stack with these parameters, beside the required ones and the defaults. Its resource X has the name `NAME-X`."""

    def __init__(self, name="live", template=TEMPLATE, **given):
        self.template = template
        defaults = {key: parameter.get("Default") for key, parameter in template["Parameters"].items()}
        self.name = name
        self.parameters = {key: str(value) for key, value in (defaults | with_required(given)).items()}
        self.check()
        self.resources = {
            key: self.resolve(resource["Properties"])
            for key, resource in self.template["Resources"].items()
            if self.exists(key)
        }
        self.environment = self.resources["Function"]["Environment"]["Variables"]
        self.statements = self.resources["FunctionRole"]["Policies"][0]["PolicyDocument"]["Statement"]

    def check(self):
        for key, value in self.parameters.items():
            if not allows(key, value, self.template["Parameters"]):
                raise Refused(f"{key} cannot be {value!r}")
        for rule in self.template["Rules"].values():
            for assertion in rule["Assertions"]:
                if self.resolve(rule.get("RuleCondition", True)) and not self.resolve(assertion["Assert"]):
                    raise Refused(assertion["AssertDescription"])

    def of_type(self, kind):
        return {key: found for key, found in self.resources.items() if self.template["Resources"][key]["Type"] == kind}

    def holds(self, condition):
        return self.resolve(self.template["Conditions"][condition])

    def exists(self, resource):
        condition = self.template["Resources"][resource].get("Condition")
        return condition is None or self.holds(condition)

    def ref(self, key, attribute=None):
        pseudo = {"Partition": "aws", "Region": REGION, "AccountId": ACCOUNT, "StackName": self.name, "NoValue": None,
                  "StackId": arn("cloudformation", f"stack/{self.name}/{STACK_UUID}")}
        if key.startswith("AWS::"):
            return pseudo[key.removeprefix("AWS::")]
        if key in self.parameters:
            return self.parameters[key]
        assert self.exists(key), f"{key} is referred to but not created"
        if self.template["Resources"][key]["Type"] == "AWS::Kinesis::StreamConsumer":
            consumer = self.resolve(self.template["Resources"][key]["Properties"])
            return f"{consumer['StreamARN']}/consumer/{consumer['ConsumerName']}:1769846400"
        name = f"{self.name}-{key}"
        if attribute != "Arn":
            return name
        # Only the table's ARN is compared with real calls. The others need only be distinct.
        return arn("dynamodb", f"table/{name}") if key == "LeaseTable" else f"arn:{name}"

    def substitute(self, text, variables=()):
        def value(match):
            return variables[match[1]] if match[1] in variables else self.ref(*match[1].split("."))

        return re.sub(r"\$\{(.+?)\}", value, text)

    def resolve(self, node):
        """The value of a part of the template; None for AWS::NoValue."""
        match node:
            case list():
                return [value for value in map(self.resolve, node) if value is not None]
            case {"Ref": key}:
                return self.ref(key)
            case {"Condition": str(condition)}:
                return self.holds(condition)
            case {"Fn::If": [condition, yes, no]}:
                return self.resolve(yes if self.holds(condition) else no)
            case dict() if any(key.startswith("Fn::") for key in node):
                [(function, arguments)] = node.items()
                return self.call(function.removeprefix("Fn::"), listed(self.resolve(arguments)))
            case dict():
                return {key: value for key, part in node.items() if (value := self.resolve(part)) is not None}
        return node

    def call(self, function, arguments):
        return {
            "And": lambda *values: all(values),
            "Or": lambda *values: any(values),
            "Not": lambda value: not value,
            "Equals": lambda one, other: str(one) == str(other),
            "FindInMap": lambda name, key, member: self.template["Mappings"][name][key][member],
            "GetAtt": self.ref,
            "Join": str.join,
            "Select": lambda index, values: values[index],
            "Split": lambda separator, text: text.split(separator),
            "Sub": self.substitute,
        }[function](*arguments)


def listed(value):
    return value if isinstance(value, list) else [value]


def grants(statements):
    """Each pair of action and resource that these statements allow."""
    return {
        (action, resource)
        for statement in statements
        for action in listed(statement["Action"])
        for resource in listed(statement["Resource"])
    }


def documented(page, pattern, start="^"):
    """The cell after each name, in a table that is generated from the code."""
    names = dict(re.findall(rf"{start}\| `({pattern})` \| `?(.*?)`? \|", (ROOT / "docs" / page).read_text(), re.MULTILINE))
    assert names, f"no names found in docs/{page}"
    return names


SETTINGS = documented("settings.md", r"LEASEHOLD_\w+", start="")
METRICS = set(documented("reference/metrics.md", "[A-Z][a-z][A-Za-z]+"))

OF_A_TABLE = {"StreamName": "", "SourceTable": "orders"}
CONSUMERS = ",".join(arn("kinesis", f"stream/{name}/consumer/app:1769846400") for name in ("orders", "refunds"))

# A change of every parameter, in an order in which each one may be added to those before it.
CHANGES = [
    {"StreamName": "", "SourceTable": "orders"},
    {"StreamName": "orders,refunds", "SourceTable": ""},
    {"TargetFunctionName": "handle:live"},
    {"TargetTimeoutMs": 3000},
    {"StartAt": "trim_horizon"},
    {"AlarmTopicArn": arn("sns", "alarms")},
    {"BatchSize": 7},
    {"MaximumBatchingWindowInSeconds": 1},
    {"TransactionTables": "balances,ledger"},
    {"TransactionTables": ""},
    {"TumblingWindowInSeconds": 60},
    {"TumblingWindowInSeconds": 0},
    {"ParallelizationFactor": 2},
    {"Filter": '{"data": {"type": ["buy"]}}'},
    {"Deaggregate": "true"},
    {"OnFailure": "arn:aws:s3:::failed"},
    {"OnFailureBucketOwner": "111122223333"},
    {"OnFailure": arn("sqs", "failed"), "OnFailureBucketOwner": ""},
    {"OnFailureKmsKeyArn": arn("kms", "key/of-the-queue")},
    {"MaximumRetryAttempts": 2},
    {"MaximumRecordAgeInSeconds": 3600},
    {"BisectBatchOnFunctionError": "false"},
    {"ParkFailingKeys": "true", "MaximumRecordAgeInSeconds": -1},
    {"ReportBatchItemFailures": "false"},
    {"StreamArn": f"{arn('kinesis', 'stream/orders')},{arn('kinesis', 'stream/refunds')}"},
    {"EnhancedFanOut": "true", "PollMs": 300},
    {"EnhancedFanOut": "false", "ConsumerArn": CONSUMERS},
    {"ConsumerArn": ""},
    {"StreamRoleArn": arn("iam", "role/stream-reader", region="")},
    {"StreamRoleExternalId": "orders-1"},
    {"DeletionProtection": "true"},
    {"KmsKeyArn": arn("kms", "key/of-the-stream")},
    {"Namespace": "replay"},
    {"Until": "2099-01-01T00:00:00Z"},
    {"OnGap": "fail"},
    {"ReadShare": 0.9},
    {"PollMs": 200},
    {"NotifyOnRecovery": "false"},
    {"Monitoring": "lean", "CrashRecovery": "false"},
    {"Monitoring": "full"},
    {"CrashRecovery": "true"},
    {"Schedule": "rate(1 day)"},
    {"ScheduleState": "DISABLED"},
    {"Timeout": 1800},
    {"MarginMs": 8000},
    {"MaxRuns": 3},
    {"Standby": "true"},
    {"Standby": "false"},
    {"IdleExitMs": 60000},
    {"ErrorDetail": "type"},
    {"RelayMs": "off"},
    {"StopWhenCaughtUp": "true"},
    {"MaxShards": 50},
    {"RunsPerTick": 4},
    {"MemorySize": 512},
    {"ReservedConcurrency": 20},
    {"LogLevel": "debug"},
    {"Tracing": "Active"},
    {"OtelEndpoint": "http://localhost:4318"},
    {"LayerArn": arn("lambda", "layer:collector:1")},
    {"OtelHeadersSecret": "otlp/headers", "OtelSampleRatio": 0.25},
    {"OtelXRayHeader": "true", "OtelMetricsTemporality": "delta"},
    {"OtelEndpoint": "", "LayerArn": "", "OtelHeadersSecret": ""},
    {"LagAlarm": 90_000_000},
    {"NoRunAlarm": 93600},
    {"TrustedPrincipalArn": arn("iam", "role/operator", region="")},
    {"PermissionsBoundaryArn": arn("iam", "policy/boundary", region="")},
    {"ManagedPolicyArns": arn("iam", "policy/handler", region="")},
    {"SubnetIds": "subnet-0a,subnet-0b", "SecurityGroupIds": "sg-0c"},
    {"HandlerSetting": "jsonl:-", "TargetFunctionName": "", "TargetTimeoutMs": ""},
    {"ExistingLeaseTable": "leases"},
    {"LogRetention": 7},
]
ALL_CHANGED = {key: value for change in CHANGES for key, value in change.items()}
# What ALL_CHANGED leaves out, because it removes resources or excludes another change.
OTHER_CHANGES = {"Monitoring": "lean", "CrashRecovery": "false", "TargetTimeoutMs": 3000, "RelayMs": 140000,
                 "OnFailure": "arn:aws:s3:::failed", "OnFailureBucketOwner": ACCOUNT, "MaximumRecordAgeInSeconds": 3600,
                 "OtelEndpoint": "http://localhost:4318", "LayerArn": arn("lambda", "layer:collector:1"),
                 "OtelHeadersSecret": "otlp/headers"}
# Ways to read and to handle records that exclude one another, or some of the changes above.
MODES = [
    {"TumblingWindowInSeconds": 60},
    {"StreamName": "orders,refunds", "EnhancedFanOut": "true"},
    {"StreamName": "orders,refunds", "ConsumerArn": CONSUMERS},
    {"TransactionTables": "balances,ledger"},
    {"Standby": "true", "MaxRuns": 3},
]
