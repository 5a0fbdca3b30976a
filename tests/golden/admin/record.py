#!/usr/bin/env python3
"""Record the responses of the admin API of a Rollcall release.

Usage: record.py BINARY FOLDER. See README.md beside this file.
"""

import contextlib
import json
import socket
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

BINARY = str(Path(sys.argv[1]).resolve())
FOLDER = Path(sys.argv[2]).resolve()
HOSTS = [f"127.200.0.{number}" for number in (1, 2, 3)]
FIRST = HOSTS[0]
ENTRY = "dataId=shop.yaml"
SERVICE_ID = urllib.parse.quote("shop#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP")
# The hash of the user `nacos` in the schema of Nacos.
HASH = "$2a$10$EuWPZHzz32dJN7jexM34MOeYirDdFAZm2kuWj7VEOJhhZkDrxfvUu"


def http(method, url, body=None):
    """Send a request with an optional JSON body, and return the response body."""
    data = None if body is None else json.dumps(body).encode()
    headers = {"Content-Type": "application/json"} if data else {}
    request = urllib.request.Request(url, data, headers, method=method)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=60) as response:
        return response.read().decode()


def record(name, method, path, body=None):
    """Store the response of the first node as it is."""
    text = http(method, f"http://{FIRST}:9615/api/{path}", body)
    assert '"success":false' not in text, (path, text)
    (FOLDER / f"{name}.json").write_text(text + "\n")


def start(stack, folder, *words):
    """Run the binary until the stack closes."""
    process = subprocess.Popen([BINARY, *words], cwd=folder, stdout=subprocess.DEVNULL)
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def start_node(stack, folder, number, *flags):
    """Start a node with one core."""
    name = f"n{number}"
    words = ["--bind", HOSTS[number], "--node-name", name, "--data-dir", name]
    return start(stack, folder, *words, "--cores", "1", "--log", "error", *flags)


def wait_until_stable():
    """Wait until the first node reports no fault and no moving slot."""
    words = [BINARY, "status", "--http", f"{FIRST}:9615", "--wait", "180"]
    subprocess.run(words, check=True, capture_output=True)


def record_services():
    """Register an enabled, a disabled and a placeholder instance, and override two."""
    instances = f"http://{FIRST}:8848/nacos/v1/ns/instance?serviceName=shop&port=80"
    metadata = urllib.parse.quote(json.dumps({"version": "1.4"}))
    http("POST", f"{instances}&ip=10.0.0.1&app=shop&weight=2&metadata={metadata}")
    http("POST", f"{instances}&ip=10.0.0.2&enabled=false")
    name = urllib.parse.quote("nacos-placeholder@10.0.0.3#80#DEFAULT")
    placeholder = f"http://{FIRST}:9603/v1/services/shop/{name}?ttl=60"
    request = urllib.request.Request(placeholder, b"10.0.0.3:80", method="PUT")
    urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request).close()
    override = "instances/override?service=shop&address="
    edits = {"weight": 0.5, "metadata": {"canary": "yes", "version": None}}
    record("override", "POST", f"{override}10.0.0.1:80", edits)
    offline = {"enabled": False, "pinned": True}
    http("POST", f"http://{FIRST}:9615/api/{override}10.0.0.9:80", offline)
    time.sleep(3)
    record("services", "GET", "services")
    record("busiest", "GET", "services/busiest")
    record("registrations", "GET", "registrations?address=127.")
    record("clients", "GET", "clients")
    record("history", "GET", "history")
    record("subscribers", "GET", "subscribers?service=shop")
    record("instances", "GET", "instances?service=shop")
    record("overrides", "GET", "instances/overrides")


def listen(stack, md5):
    """Start a long poll for the config entry."""
    entry = urllib.parse.quote(f"shop.yaml\x02DEFAULT_GROUP\x02{md5}\x01")
    body = f"Listening-Configs={entry}"
    head = [
        "POST /nacos/v1/cs/configs/listener HTTP/1.1",
        f"Host: {FIRST}",
        "Long-Pulling-Timeout: 30000",
        "Content-Type: application/x-www-form-urlencoded",
        f"Content-Length: {len(body)}",
    ]
    connection = stack.enter_context(socket.create_connection((FIRST, 8848)))
    connection.sendall("\r\n".join([*head, "", body]).encode())
    time.sleep(1)


def record_configs(stack):
    """Store entries with all attributes, and both kinds of gray versions."""
    write = f"config/set?{ENTRY}"
    details = {"app": "shop", "description": "délais", "tags": "a,b"}
    record("config-set", "POST", write, {"content": "timeout: 1", **details})
    record("config-set-warning", "POST", write, {"content": "timeout: ["})
    record("config-rollback", "POST", f"config/rollback?{ENTRY}")
    cipher = {"dataId": "cipher-a", "content": "x", "encryptedDataKey": "k"}
    batch = {"configs": [cipher], "namespaces": {"dev": {"name": "Development"}}}
    record("configs-import", "POST", "configs/import", batch)
    for rule in ({"betaIps": "10.0.0.1"}, {"grayTag": "canary"}):
        http("POST", f"http://{FIRST}:9615/api/{write}", {"content": "a: 2", **rule})
    record("gray-widen", "POST", f"config/gray/widen?{ENTRY}&betaIps=10.0.0.2")
    listen(stack, json.loads((FOLDER / "config-set.json").read_text())["data"]["md5"])
    record("config", "GET", "config?dataId=cipher-a")
    record("config-beta", "GET", f"config?{ENTRY}&gray=beta")
    record("configs", "GET", "configs")
    record("configs-page", "GET", "configs?limit=1")
    record("configs-export", "GET", "configs/export")
    record("config-history", "GET", "config/history")
    record("config-version", "GET", f"config/version?{ENTRY}&version=2")
    record("config-listeners", "GET", f"config/listeners?{ENTRY}")
    record("gray-list", "GET", "configs/gray")
    record("gray-status", "GET", f"config/gray?{ENTRY}")
    record("gray-promote", "POST", f"config/gray/promote?{ENTRY}&gray=beta")


def record_settings():
    """Add a data center and each kind of access key."""
    http("POST", f"http://{FIRST}:9615/api/centers/add?name=west&servers=127.200.1.1")
    record("centers", "GET", "centers")
    record("last-ref-time", "GET", "nacos/last-ref-time")
    record("backup", "GET", "operators?configs=false")
    orders = "name=orders&publish=orders*&readConfig=*&may=read&anyway=true"
    record("key-preview", "POST", f"access/add/preview?{orders}")
    record("key-add", "POST", f"access/add?{orders}")
    record("key-rotate", "POST", "access/rotate?name=orders&forMs=60000")
    user = {"name": "nacos", "passwordHash": HASH, "subscribe": ["*"]}
    record("key-import", "POST", "access/import", user)
    anonymous = "name=anonymous&publish=*&subscribe=*&writeConfig=*"
    http("POST", f"http://{FIRST}:9615/api/access/add?{anonymous}")
    record("keys", "GET", "access")
    record("tokens-unset", "GET", "access/nacos-tokens")
    accept = "access/nacos-tokens/accept?forMs=60000"
    record("tokens-accept", "POST", accept, {"secretKey": "k" * 44})
    record("tokens", "GET", "access/nacos-tokens")
    values = json.loads(http("GET", f"http://{FIRST}:9615/api/operators"))["values"]
    copy = [{**it, "dataId": "copy"} for it in values if it["dataId"] == "orders"]
    record("restore-preview", "POST", "operators/preview", {"values": copy})


def record_standalone(stack, folder):
    """Record the responses that differ on a standalone node."""
    start_node(stack, folder, 0)
    wait_until_stable()
    record("cluster-standalone", "GET", "cluster")
    record("links-standalone", "GET", "links")
    record("slot-standalone", "GET", f"servers/slot?dataInfoId={SERVICE_ID}")


def record_cluster(stack, folder):
    """Record a cluster that is healthy, then lacks a node, and then its majority."""
    secret = Path(folder, "secret")
    secret.touch(0o600)
    secret.write_text("correct-horse-battery-staple")
    meta = ",".join(f"{host}:9614" for host in HOSTS[:3])
    flags = ["--cluster", "prod", "--meta", meta, "--cluster-secret-file", "secret"]
    nodes = [start_node(stack, folder, number, *flags) for number in range(3)]
    wait_until_stable()
    subscriber = start(stack, folder, "subscribe", "shop", "--http", f"{FIRST}:9603")
    record_services()
    record_configs(stack)
    record("cluster", "GET", "cluster")
    record("links", "GET", "links")
    record("slot", "GET", f"servers/slot?dataInfoId={SERVICE_ID}")
    record("load", "GET", "load")
    subscriber.kill()
    record_settings()
    nodes[2].kill()
    while '"absent":[]' in http("GET", f"http://{FIRST}:9615/api/cluster"):
        time.sleep(1)
    record("cluster-degraded", "GET", "cluster")
    nodes[1].kill()
    while '"leader":null' not in http("GET", f"http://{FIRST}:9615/api/cluster"):
        time.sleep(1)
    time.sleep(10)
    record("recover", "POST", "cluster/meta/recover")


def main():
    """Record everything."""
    FOLDER.mkdir(exist_ok=True)
    for step in (record_standalone, record_cluster):
        with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
            step(stack, folder)


if __name__ == "__main__":
    main()
