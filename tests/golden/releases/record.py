#!/usr/bin/env python3
"""Record the flags, metrics and data directories of a Rollcall release.

Usage: record.py BINARY FOLDER. See README.md beside this file.
"""

import contextlib
import json
import re
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

BINARY = str(Path(sys.argv[1]).resolve())
FOLDER = Path(sys.argv[2]).resolve()
MODEL = "com.alipay.sofa.registry.core.model."
# The same values as in tests/harness/cluster.rs.
CLUSTER, SECRET = "prod", "correct-horse-battery-staple"
# Restored nodes dial the stored addresses for a moment, so no real node may use this port.
LINK_PORT = 19614
STOP = [signal.SIGTERM]
# All nodes are paused first, so that none reacts to the end of another.
KILL = [signal.SIGSTOP, signal.SIGKILL]
# Labels whose values depend on the run.
VARYING_LABELS = {"core", "le", "runtime", "version", "node", "peer", "name", "status"}
# A valid value for each flag or placeholder in the help. Any other gets "x".
SAMPLES = {
    "--for": "node",
    "--runtime": "epoll",
    "ACTION": "pause",
    "ADDR": "127.0.0.1:9615",
    "ADDRESS": "10.0.0.7:12200",
    "DURATION": "1",
    "FILTER": "info",
    "FORMAT": "json",
    "IP": "127.0.0.1",
    "KIND": "plain",
    "MD5": "5d41402abc4b2a76b9719d911017c592",
    "MS": "1",
    "N": "1",
    "POLICY": "skip",
    "PORT,…": "bolt",
    "ROLE,…": "session",
    "ROLE": "read",
    "SECONDS": "1",
    "SHELL": "bash",
    "TIME": "1h",
    "TYPE": "text",
    "WEIGHT": "1",
}


def run(*words):
    """Run the binary and return its standard output."""
    return subprocess.run(
        [BINARY, *words], check=True, capture_output=True, text=True
    ).stdout


def http(method, url, body=None, kind="application/json"):
    """Send a request and return the response body."""
    data = body.encode() if body is not None else None
    request = urllib.request.Request(url, data, {"Content-Type": kind}, method=method)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=30) as response:
        return response.read().decode()


def commands(path=()):
    """Yield each command with its positional arguments and its options."""
    text = run(*path, "--help")
    listed = re.findall(r"^.*[Cc]ommands:\n((?:  .*\n)+)", text, re.MULTILINE)
    usage = re.search(r"^Usage: (.*)", text, re.MULTILINE)[1]
    usage = re.sub(r"--\S+ <[^>]+>|<COMMAND>", "", usage)
    positional = [SAMPLES.get(name, "x") for name in re.findall("<([^>]+)>", usage)]
    found = re.findall(r"^ {6}(--[a-z0-9-]+)(?: <([^>]+)>)?", text, re.MULTILINE)
    options = [
        f"{flag} {SAMPLES.get(flag) or SAMPLES.get(kind, 'x')}" if kind else flag
        for flag, kind in found
    ]
    yield [*path, *positional], options
    for name in re.findall(r"^  (\S+)", "".join(listed), re.MULTILINE):
        if name != "help":
            yield from commands((*path, name))


def record_commands():
    """Write commands.txt: the global options, then each command."""
    (_, common), *others = commands()
    lines = [" ".join(common)]
    for words, options in others:
        lines.append(" ".join(words + [it for it in options if it not in common]))
    (FOLDER / "commands.txt").write_text("\n".join(lines) + "\n")


def hessian(value):
    """Encode a short string, a long, null, a list or an (index, class, fields) object."""
    if value is None:
        return b"N"
    if isinstance(value, int):
        return b"L" + struct.pack(">q", value)
    if isinstance(value, str):
        return b"S" + struct.pack(">H", len(value)) + value.encode()
    if isinstance(value, list):
        items = b"".join(map(hessian, value))
        return b"Vl" + struct.pack(">i", len(value)) + items + b"z"
    index, name, fields = value
    head = b"OI" + struct.pack(">i", len(name)) + name.encode()
    head += bytes([0x90 + len(fields)]) + b"".join(map(hessian, fields))
    return head + bytes([0x6F, 0x90 + index]) + b"".join(map(hessian, fields.values()))


def publish(host, services, value):
    """Publish to each service over Bolt and return the open connection."""
    connection = socket.create_connection((host, 9600))
    name = MODEL + "PublisherRegister"
    for number, service in enumerate(services):
        fields = {
            "dataId": service,
            "group": "DEFAULT_GROUP",
            "zone": "DEFAULT_ZONE",
            "appName": "recorder",
            "registId": f"{service}-{value}",
            "eventType": "REGISTER",
            "version": 1,
            "timestamp": 1,
            "dataList": [(1, MODEL + "DataBox", {"data": value})],
        }
        body = hessian((0, name, fields))
        head = struct.pack(">BBHBIBi", 1, 1, 1, 1, number, 1, 3000)
        lengths = struct.pack(">HHI", len(name), 0, len(body))
        connection.sendall(head + lengths + name.encode() + body)
    return connection


def fill_configs(node):
    """Store config entries: a replaced one, one in a namespace, and a deleted one."""
    run("config", "set", "orders.yaml", "timeout: 1", *node)
    details = ["--app", "shop", "--description", "délais"]
    run("config", "set", "orders.yaml", "timeout: 2\nname: café\n", *details, *node)
    run("config", "set", "limit", "500", "--namespace", "dev", "--group", "SHOP", *node)
    run("config", "set", "deleted", "gone", *node)
    run("config", "delete", "deleted", *node)


def fill_overrides(node, service, providers):
    """Override two of three providers, and return the values that stay listed."""
    offline, weighted, unchanged = providers
    run("instance", "offline", service, offline, "--pin", *node)
    run("instance", "weight", service, weighted, "3", *node)
    return [f"{weighted}?weight=3", unchanged]


def fill(hosts):
    """Store one of everything, and return what a later release must find."""
    meta, nacos = f"http://{hosts[0]}:9615", f"http://{hosts[-1]}:8848/nacos/v1/ns"
    services = [f"com.example.Service{number}" for number in range(12)]
    providers = [f"10.0.1.{number}:12200" for number in (1, 2, 3)]
    connections = [
        publish(hosts[number % len(hosts)], services, provider)
        for number, provider in enumerate(providers)
    ]
    # Without probes, the health of the instances does not depend on the test host.
    http("POST", f"{nacos}/service?serviceName=database")
    checker = {
        "serviceName": "database",
        "clusterName": "DEFAULT",
        "healthChecker": json.dumps({"type": "NONE"}),
    }
    http("PUT", f"{nacos}/cluster?{urllib.parse.urlencode(checker)}")
    for number in (1, 2):
        instance = {
            "serviceName": "database",
            "ip": f"127.200.2.{number}",
            "port": 5432,
            "weight": number,
            "ephemeral": "false",
            "metadata": json.dumps({"role": f"réplica {number}"}),
        }
        http("POST", f"{nacos}/instance?{urllib.parse.urlencode(instance)}")
    http("PUT", f"{nacos}/service?serviceName=database&protectThreshold=0.5")
    value = {
        "dataId": "kept",
        "group": "DEFAULT_GROUP",
        "instanceId": "DEFAULT_INSTANCE_ID",
        "version": 7,
        "data": "value",
    }
    http("POST", f"{meta}/persistentData/put", json.dumps(value))
    blacklist = {"FORBIDDEN_PUB": {"IP_FULL": ["10.0.0.9"]}}
    http("POST", f"{meta}/blacklist/update", json.dumps(blacklist))
    form = "application/x-www-form-urlencoded"
    http("POST", f"{meta}/api/clientManager/clientOff", "ips=10.0.0.7", form)
    http("GET", f"{meta}/renewSwitch/data/disable")
    node = ["--http", f"{hosts[0]}:9615"]
    fill_configs(node)
    lists = dict.fromkeys(services, providers)
    lists[services[0]] = fill_overrides(node, services[0], providers)
    add_key = ["access", "add-key", "--anyway", *node]
    run(*add_key, "anonymous", "--publish", "com.example.*,database", "--subscribe", "*")
    configs = ["--read-config", "*", "--write-config", "orders*"]
    added = run(*add_key, "orders", "--publish", "orders*", "--may", "read", *configs)
    time.sleep(3)
    for service, values in lists.items():
        listed = http("GET", f"http://{hosts[0]}:9603/v1/services/{service}")
        assert all(value in listed for value in values), listed
    expected = {
        "lists": lists,
        "scale": json.loads(http("GET", f"{meta}/api/nacos/last-ref-time"))["scale"],
        "overrides": json.loads(http("GET", f"{meta}/api/instances/overrides")),
        "history": json.loads(http("GET", f"{meta}/api/history"))["entries"],
        "secret": added.split()[-1],
        "keys": json.loads(http("GET", f"{meta}/api/access")),
        "instances": json.loads(
            http("GET", f"{nacos}/instance/list?serviceName=database")
        )["hosts"],
    }
    assert len(expected["instances"]) == 2, expected["instances"]
    return expected, connections


def series(host):
    """Return the metric types and series of a node, without varying values."""

    def general(label):
        return f"{label[1]}=*" if label[1] in VARYING_LABELS else label[0]

    found = set()
    for line in http("GET", f"http://{host}:9622/metrics").splitlines():
        if line.startswith("# TYPE "):
            found.add(line.removeprefix("# "))
        elif not line.startswith("#"):
            found.add(re.sub(r'(\w+)="[^"]*"', general, line.rsplit(" ", 1)[0]))
    return found


def record_data(kind, hosts, flags, signals):
    """Fill the nodes, end them with the signals, and return their metric series."""
    folder = FOLDER / kind
    folder.mkdir()
    with contextlib.ExitStack() as stack:
        nodes = []
        for number, host in enumerate(hosts):
            words = [BINARY, "--bind", host, "--node-name", f"n{number}", *flags]
            words += ["--data-dir", f"n{number}", "--log", "warn"]
            words += ["--cluster-listen", f"{host}:{LINK_PORT}"]
            nodes.append(stack.enter_context(subprocess.Popen(words, cwd=folder)))
            stack.callback(nodes[-1].kill)
        time.sleep(3)
        address = f"{hosts[0]}:9615"
        run("status", "--http", address, "--wait", "120")
        expected, connections = fill(hosts)
        status = json.loads(run("status", "--json", "--http", address))
        if len(hosts) > 1:
            expected["cluster"] = status["id"]
            expected["nodes"] = {it["name"]: it["id"] for it in status["nodes"]}
        (folder / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
        (folder / "backup.json").write_text(run("backup", "--http", address))
        found = set.intersection(*map(series, hosts))
        for number in signals:
            for node in nodes:
                node.send_signal(number)
        for node in nodes:
            assert node.wait(60) == (0 if signals == STOP else -signal.SIGKILL)
        for connection in connections:
            connection.close()
    return found


def main():
    """Record everything."""
    FOLDER.mkdir(exist_ok=True)
    record_commands()
    with tempfile.TemporaryDirectory() as scratch:
        tls, secret, config = (Path(scratch, it) for it in ("tls", "secret", "config"))
        run("tls", "init", "--name", CLUSTER, "--hosts", "localhost", "--folder", tls)
        config.write_text(
            f'[tls]\ncertificate = "{tls}/node.pem"\nkey = "{tls}/node.key"\n'
        )
        secret.touch(0o600)
        secret.write_text(SECRET)
        common = ["--drain-ms", "0", "--cores"]
        flags = [*common, "2", "--config", config]
        single = record_data("single", ["127.0.0.1"], flags, STOP)
        record_data("single-killed", ["127.0.0.1"], flags, KILL)
        hosts = [f"127.200.0.{number}" for number in (1, 2, 3)]
        meta = ",".join(f"{host}:{LINK_PORT}" for host in hosts)
        flags = [*common, "1", "--cluster", CLUSTER, "--meta", meta]
        flags += ["--cluster-secret-file", secret]
        cluster = record_data("cluster", hosts, flags, STOP)
        record_data("cluster-killed", hosts, flags, KILL)
    (FOLDER / "metrics.txt").write_text("\n".join(sorted(single)) + "\n")
    (FOLDER / "cluster/metrics.txt").write_text(
        "\n".join(sorted(cluster - single)) + "\n"
    )


if __name__ == "__main__":
    main()
