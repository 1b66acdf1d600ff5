"""The function behind `lambda:`. It logs which records it handled, and fails the one that says "poison" until it is repaired.

With transactions or windows, it also counts them.
"""

import base64
import json
import os
import platform
import time

# A slow cold start, for the probe `late-start`.
time.sleep(int(os.environ.get("INIT_SECONDS", "0")))


def handler(event, _context):
    if "crash" in event:
        print(json.dumps({"crashed": event["crash"]}), flush=True)
        crash(event["crash"])
    if "exceed" in event:  # It logs nothing, because the recovery's probes wait for the lines of their own crashes.
        return "x" * 7 * 2**20 if event["exceed"] == "reply" else crash(event["exceed"])
    if "spin" in event:
        return spin(event["spin"])
    if "report_start" in event:
        print(json.dumps({"started_at": time.time()}))
    if "sleep" in event:
        time.sleep(event["sleep"])
        print(json.dumps({"slept": event["sleep"]}))
    handled, failures = [], []
    for record in (entry["kinesis"] for entry in event["Records"]):
        data = base64.b64decode(record["data"]).decode()
        if data == "poison" and "REPAIRED" in os.environ:
            print(json.dumps({"repaired": record["sequenceNumber"]}))
            continue
        if data == "poison":
            failures.append({"itemIdentifier": record["sequenceNumber"]})
            break
        handled.append([record["partitionKey"], int(data)])
    print(json.dumps({"handled": handled, "at": time.time()}))
    if event.get("transactional"):
        return {"TransactItems": writes(event["Records"][0]["eventID"].split(":")[0], len(handled))}
    if "window" in event:
        return count_in_window(event, len(handled))
    return {"batchItemFailures": failures}


def crash(how):
    if how in ("timeout", "late timeout"):
        time.sleep(900)
    hoard = []
    while how == "memory" and "AWS_LAMBDA_FUNCTION_MEMORY_SIZE" in os.environ:
        hoard.append(b"x" * 2**24)
    os._exit(1)


def spin(seconds):
    began, used = time.monotonic(), time.process_time()
    last, longest_stop = began, 0
    while last - began < seconds:
        now = time.monotonic()
        last, longest_stop = now, max(longest_stop, now - last)
    return {"share": (time.process_time() - used) / (last - began), "longest_stop": longest_stop, "machine": platform.machine()}


def writes(shard, count):
    """One action of each kind, since IAM authorizes each kind by itself."""
    def item(name, member="Key"):
        return {"TableName": os.environ["TOTALS"], member: {"id": {"S": f"{shard}/{name}"}}}

    return [addition(shard, count), {"Put": item("put", "Item")}, {"Delete": item("deleted")},
            {"ConditionCheck": item("absent") | {"ConditionExpression": "attribute_not_exists(id)"}}]


def addition(shard, count):
    return {"Update": {
        "TableName": os.environ["TOTALS"], "Key": {"id": {"S": shard}}, "UpdateExpression": "ADD #total :count",
        "ExpressionAttributeNames": {"#total": "total"}, "ExpressionAttributeValues": {":count": {"N": str(count)}}}}


def count_in_window(event, count):
    count += event["state"].get("count", 0)
    if event["isFinalInvokeForWindow"]:
        print(json.dumps({"event": "window_closed", "count": count}))
    return {"state": {"count": count, "padding": "x" * 2000}}  # Too large for the lease's row.
