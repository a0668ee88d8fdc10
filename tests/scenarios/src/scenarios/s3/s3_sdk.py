"""A client as people write one: boto3 with its defaults, an object put and read back at a time, until it is told to end.

Standard input: {"endpoint", "ca", "user", "key", "bucket"}. Standard output: a line once it has begun, then what it saw, as JSON.
"""

import json
import signal
import sys
import time

import boto3

PAUSE_S = 0.05

running = True


def end(*_):
    global running
    running = False


signal.signal(signal.SIGTERM, end)
config = json.load(sys.stdin)
s3 = boto3.client(
    "s3",
    endpoint_url=config["endpoint"],
    verify=config["ca"],
    aws_access_key_id=config["user"],
    aws_secret_access_key=config["key"],
    region_name="us-east-1",
)
tried, retried, failed, longest = 0, 0, [], 0.0
print("begun", flush=True)
while running:
    key, body = f"sdk/{tried}", f"object {tried} ".encode() * 1000
    begin = time.monotonic()
    try:
        put = s3.put_object(Bucket=config["bucket"], Key=key, Body=body)
        got = s3.get_object(Bucket=config["bucket"], Key=key)
        retried += sum(answer["ResponseMetadata"]["RetryAttempts"] for answer in (put, got))
        if got["Body"].read() != body:
            failed.append(f"{key}: read back as something else")
    except Exception as error:  # whatever the SDK gives up with is what its user gets
        failed.append(f"{key}: {error}")
    longest = max(longest, time.monotonic() - begin)
    tried += 1
    time.sleep(PAUSE_S)
print(json.dumps({"tried": tried, "retried": retried, "failed": failed, "longest_ms": round(longest * 1000)}))
