#!/usr/bin/env python3
"""Record the flags, metrics and data directories of a Rollcall release.

Usage: record.py BINARY FOLDER, for a release since 0.5.0. See README.md beside this file.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

BINARY = str(Path(sys.argv[1]).resolve())
FOLDER = Path(sys.argv[2]).resolve()
MODEL = "com.alipay.sofa.registry.core.model."
# The same values as in tests/harness/cluster.rs.
CLUSTER, SECRET = "prod", "correct-horse-battery-staple"
# Restored nodes dial the stored addresses for a moment, so no real node may use this port.
LINK_PORT = 19614
ADMIN_TOKEN = "the-token-of-the-operator"
FIRST_PASSWORD = "the-password-of-the-first-user"
# The node that config entries are copied from.
SOURCE = "127.200.3.1"
# The hash of the password `nacos` in the schema of Nacos.
NACOS_HASH = "$2a$10$EuWPZHzz32dJN7jexM34MOeYirDdFAZm2kuWj7VEOJhhZkDrxfvUu"
YEAR_2100_MS = 4_102_444_800_000
LEASED = "com.example.Leased"
HEARTBEATS = "com.example.Heartbeats"
# The key 1 of `KeyFiles` in tests/harness/secrets.rs.
ENCRYPTION_KEY = "1" * 64
FORM = "application/x-www-form-urlencoded"
STOP = [signal.SIGTERM]
# All nodes are paused first, so that none reacts to the end of another.
KILL = [signal.SIGSTOP, signal.SIGKILL]
# Labels whose values depend on the run.
VARYING_LABELS = {"core", "le", "runtime", "version", "node", "peer", "name", "status"}
# A valid value for each flag or placeholder in the help. Any other gets "x".
SAMPLES = {
    "--for": "node",
    "--grace": "60s",
    "--ips": "10.0.0.7",
    "--runtime": "epoll",
    "ACTION": "pause",
    "ADDR": "127.0.0.1:9615",
    "ADDRESS": "10.0.0.7:12200",
    "COUNT": "1",
    "DURATION": "1",
    "FILTER": "info",
    "FORMAT": "json",
    "IP": "127.0.0.1",
    "IPS": "10.0.0.7",
    "KIND": "plain",
    "MD5": "5d41402abc4b2a76b9719d911017c592",
    "MS": "1",
    "N": "1",
    "POLICY": "skip",
    "PORT,…": "bolt",
    "REVISION": "3f786850e387550fdab836ed7e6dc881de23001b",
    "ROLE,…": "session",
    "ROLE": "read",
    "SECONDS": "1",
    "SHELL": "bash",
    "SUBJECT": "configs",
    "TIME": "1h",
    "TYPE": "text",
    "WEIGHT": "1",
}


def run(*words, stdin: str = "", token: str = ADMIN_TOKEN):
    """Run the binary and return its standard output."""
    variables = {**os.environ, "ROLLCALL__ADMIN__TOKEN": token}
    done = subprocess.run(
        [BINARY, *words], input=stdin, env=variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done
    return done.stdout


def is_since(minor: int) -> bool:
    """Return whether the binary is release 0.MINOR.0 or later."""
    return [int(it) for it in re.findall(r"\d+", run("--version"))[:2]] >= [0, minor]


def http(method, url, body=None, kind="application/json", more: dict | None = None):
    """Send a request, to port 9615 as the operator, and return the response body."""
    data = body.encode() if body is not None else None
    headers = {"Content-Type": kind, **(more or {})}
    if ":9615/" in url:
        headers["Authorization"] = f"Bearer {ADMIN_TOKEN}"
    request = urllib.request.Request(url, data, headers, method=method)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=30) as response:
        text = response.read().decode()
    assert '"success":false' not in text, (url, text)
    return text


def commands(path=()):
    """Yield each command with its positional arguments and its options."""
    text = run(*path, "--help")
    listed = re.findall(r"^.*[Cc]ommands:\n((?:  .*\n)+)", text, re.MULTILINE)
    usage = re.search(r"^Usage: (.*)", text, re.MULTILINE)[1]
    usage = re.sub(r"<--.*?>>|--\S+ <[^>]+>|<COMMAND>", "", usage)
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


class Contents:
    """Stores values through one node, and notes how the release reports them."""

    def __init__(self, host: str, is_encrypted: bool = False) -> None:
        self.host, self.is_encrypted = host, is_encrypted
        self.meta, self.nacos = f"http://{host}:9615", f"http://{host}:8848/nacos"
        self.logins: list[dict[str, Any]] = []
        self.answers: list[dict[str, Any]] = []
        self.secrets: dict[str, str] = {}

    def run(self, line: str, *more: str, stdin: str = "", key: str = "") -> str:
        """Run a command as the operator, or with a key."""
        token = f"{key}:{self.secrets[key]}" if key else ADMIN_TOKEN
        words = [*line.split(), *more, "--http", f"{self.host}:9615"]
        return run(*words, stdin=stdin, token=token)

    def plain_backup(self) -> str:
        """Return a backup that is not encrypted."""
        return self.run("backup --plain" if self.is_encrypted else "backup")

    def get(self, target: str) -> Any:
        """Return a response of the admin API."""
        return json.loads(http("GET", self.meta + target))

    def post(self, target: str, body: object = None) -> None:
        """Make a change through the admin API."""
        http("POST", self.meta + target, None if body is None else json.dumps(body))

    def as_admin(self, target: str) -> str:
        """Add the credentials of the key `admin` to a Nacos request."""
        return f"{target}&username=admin&password={self.secrets['admin']}"

    def change_nacos(self, method: str, path: str, **parameters: object) -> None:
        """Make a change through the Nacos API, with the key `admin`."""
        target = self.as_admin(f"{path}?{urllib.parse.urlencode(parameters)}")
        http(method, self.nacos + target)

    def set_secret(self, line: str, password: str = "") -> None:
        """Run `access COMMAND NAME ...`, and keep the secret or the password."""
        flags = ["--password-file", "-"] if password else []
        output = self.run(f"access {line}", *flags, stdin=password)
        self.secrets[line.split()[1]] = password or output.split()[-1]

    def expect_login(self, name: str, is_valid: bool = True) -> None:
        """Note whether the present secret of a key must work in the end."""
        self.logins.append(
            {"name": name, "secret": self.secrets[name], "valid": is_valid}
        )

    def note(self, target: str, *omitted: str, in_backup: bool = True) -> Any:
        """Note a JSON response, without the fields that depend on the run."""
        port = 8848 if target.startswith("/nacos/") else 9615
        text = http("GET", f"http://{self.host}:{port}{target}")
        body = json.loads(
            text, object_hook=lambda it: {k: it[k] for k in it if k not in omitted}
        )
        self.answers.append({"target": target, "json": body, "inBackup": in_backup})
        return body

    def note_read(self, query: str, address: str = "10.9.9.9", tag: str = "") -> str:
        """Note the content that a Nacos client with this address and tag reads."""
        target = f"/v1/cs/configs?group=DEFAULT_GROUP&{query}"
        headers = {"X-Real-IP": address, "Vipserver-Tag": tag}
        text = http("GET", self.nacos + target, more=headers)
        answer = {"target": f"/nacos{target}", "headers": headers, "text": text}
        self.answers.append({**answer, "inBackup": True})
        return text


def fill_keys(it: Contents) -> None:
    """Store a removed key, a user, an imported user, rotated keys and a signing key."""
    it.set_secret("add-key removed --subscribe *")
    it.run("access remove-key removed")
    it.set_secret("add-key ann --subscribe * --read-config *", "the-first-password")
    it.expect_login("ann", is_valid=False)
    it.set_secret("rotate-key ann --overlap 0", "the-second-password")
    it.expect_login("ann")
    it.set_secret("rotate-key ann --overlap 1d", "the-third-password")
    it.expect_login("ann")
    it.set_secret("add-key rotated --publish a#@#dev#@#SHOP --may operate")
    it.expect_login("rotated")
    it.set_secret("rotate-key rotated --overlap 1d")
    it.expect_login("rotated")
    user = {"name": "imported", "passwordHash": NACOS_HASH, "subscribe": ["*"]}
    it.post("/api/access/import", user)
    it.secrets["imported"] = "nacos"
    it.expect_login("imported")
    # A command allows an overlap of 30 days, which would end before the recording does.
    values = json.loads(it.plain_backup())["values"]
    keys = [value for value in values if value["group"] == "ACCESS_KEY"]
    rotated = [value for value in keys if value["dataId"] in ("ann", "rotated")]
    for value in rotated:
        key = json.loads(value["data"])
        for secret in key["previous"]:
            if secret["until_ms"] > (time.time() + 20 * 3600) * 1000:
                secret["until_ms"] = YEAR_2100_MS
        value["data"] = json.dumps(key, separators=(",", ":"))
        it.run(f"access remove-key {value['dataId']}")
    it.post("/api/operators?revive=true", {"values": rotated, "clientsOff": []})
    assert json.dumps(it.get("/api/access")).count(str(YEAR_2100_MS)) == 2
    it.post("/api/access/nacos-tokens/accept?forMs=3600000", {"secretKey": "k" * 44})
    it.note("/api/access/nacos-tokens", "accepted", in_backup=False)


def fill_roles(it: Contents) -> None:
    """Store a role of each origin and a removed one, and read an entry through one."""
    it.run("access add-role shop --permission rw:shop:*:* --subscribe open* --may read")
    it.run("access add-role reviewers --permission p:public:*:config/*")
    it.run("access add-role removed --publish *")
    it.set_secret("add-user bob --role shop --role removed", "the-password-of-bob")
    it.expect_login("bob")
    it.run("access bind rotated reviewers")
    it.run("access remove-role removed")
    role = {"name": "ROLE_DEV", "members": ["imported"], "permissions": ["r:dev:*:*"]}
    it.post("/api/access/roles/import", role)
    it.run("config set team.yaml team:shop --namespace shop")
    time.sleep(2)
    it.note_read(
        "tenant=shop&dataId=team.yaml&username=bob&password=the-password-of-bob"
    )
    it.note("/api/access/roles")


def fill_settings(it: Contents) -> None:
    """Store namespaces, centers, switches, and services with all their settings."""
    for name in ("dev", "unused", "deleted"):
        names = {"namespaceName": f"环境 {name}", "namespaceDesc": "délais"}
        it.change_nacos(
            "POST", "/v1/console/namespaces", customNamespaceId=name, **names
        )
    it.change_nacos("DELETE", "/v1/console/namespaces", namespaceId="deleted")
    switch = {"entry": "lightBeatEnabled", "value": "false"}
    it.change_nacos("PUT", "/v1/ns/operator/switches", **switch)
    it.get("/stopPushDataSwitch/open")
    it.get("/stopPushDataSwitch/close")
    it.post("/stopPushDataSwitch/grayOpen", {"ips": ["10.0.0.6"]})
    it.get("/renewSwitch/session/disable")
    off = f"{it.meta}/api/clientManager/clientOff"
    http("POST", off, "ips=10.0.0.8&app=shop", FORM)
    value = {"dataId": "removed", "group": "G", "instanceId": "dev", "data": "value"}
    it.post("/persistentData/put", {**value, "version": 1})
    it.post("/persistentData/remove", {**value, "version": 2})

    service = {"serviceName": "cache", "groupName": "SHOP", "namespaceId": "dev"}
    details = {"protectThreshold": 0.25, "metadata": json.dumps({"équipe": "a&b"})}
    it.change_nacos("POST", "/v1/ns/service", **service, **details)
    checks = {"EAST": {"type": "NONE"}, "WEST": {"type": "HTTP", "path": "/health"}}
    for name, check in checks.items():
        cluster = {"clusterName": name, "healthChecker": json.dumps(check)}
        ports = {"checkPort": 19615, "useInstancePort4Check": "false"}
        it.change_nacos("PUT", "/v1/ns/cluster", **service, **cluster, **ports)
    instance = {"ip": "127.200.2.3", "port": 6379, "clusterName": "EAST"}
    it.change_nacos("POST", "/v1/ns/instance", **service, **instance, ephemeral="false")
    selector = "cache 127.200.2.3:6379 --instance-id dev --group SHOP"
    it.run(f"instance metadata {selector} track=canary --remove debug --pin")

    it.post("/api/centers/add?name=west&servers=127.200.1.1:19600,127.200.1.2:19600")
    if is_since(11):
        it.post("/api/centers/add?name=east&servers=127.200.1.3:19600&failover=shop*")
        it.post("/api/centers/pause?name=east")
    time.sleep(2)
    query = urllib.parse.urlencode(service)
    it.note(it.as_admin(f"/nacos/v1/ns/service?{query}"))
    it.note("/api/instances?service=cache&instanceId=dev&group=SHOP")
    it.note(it.as_admin("/nacos/v1/ns/operator/switches?"), "masters")
    for name in ("dev", "unused"):
        target = f"/nacos/v1/console/namespaces?show=all&namespaceId={name}"
        it.note(it.as_admin(target), "serviceCount")
    for target in ("/api/centers?health=false", "/renewSwitch/get"):
        it.note(target)


def fill_gray_versions(it: Contents) -> None:
    """Store a widened beta, tags, an outdated base, and releases that have ended."""
    it.run("config gray start shop.yaml beta --ips 10.0.0.1")
    it.run("config gray widen shop.yaml --ips 10.0.0.2")
    it.run("config set shop.yaml second")
    it.run("config gray start shop.yaml tagged --tag canary")
    it.run("config gray start cipher-gray secret --tag canary --encrypted-data-key key")
    it.run("config gray start promoted 1 --tag canary")
    it.run("config gray promote promoted")
    it.run("config gray start promoted 2 --ips 10.0.0.1")
    it.run("config gray stop promoted")
    time.sleep(2)
    query = it.as_admin("dataId=shop.yaml")
    assert it.note_read(query, address="10.0.0.2") == "beta"
    assert it.note_read(query, tag="canary") == "tagged"
    assert it.note_read(query) == "second"


def fill_drafts(it: Contents) -> None:
    """Store a waiting and a rejected draft, an approved entry and a percentage."""
    it.set_secret("add-key eve --read-config * --propose-config *")
    it.run("config set limit 1")
    for entry, decision in [
        ("approved", "approve"),
        ("limit", "approve --percent 30"),
        ("rejected", "reject"),
        ("shop.yaml", ""),
    ]:
        it.run(f"config draft propose {entry} 2 --note", "为什么", key="eve")
        revision = it.get(f"/api/config/draft?dataId={entry}&author=eve")["revision"]
        if decision:
            review = ["--author", "eve", "--revision", revision, "--comment", "vu ✓"]
            it.run(f"config draft {decision} {entry}", *review, key="admin")
    it.run("config gray widen limit --percent 50")
    time.sleep(2)
    query = it.as_admin("dataId=limit")
    assert {it.note_read(query, f"10.0.4.{host}") for host in range(8)} == {"1", "2"}
    for draft in it.note("/api/configs/drafts", "stale")["drafts"]:
        it.note(f"/api/config/draft?dataId={draft['dataId']}&author=eve", "stale")


def fill_entries(it: Contents) -> None:
    """Store entries with every attribute, through a command, a client and a rollback."""
    details = ["--tags", "shop,价格", "--app", "shop", "--description", "说明"]
    it.run("config set shop.yaml first --type text", *details)
    it.run("config set cipher-shop secret --tags a --encrypted-data-key key")
    entry = {"dataId": "client.json", "group": "SHOP", "tenant": "dev"}
    for content in ('{"a":"\\u0000 \U0001f600"}\r\n', "{}"):
        it.change_nacos("POST", "/v1/cs/configs", **entry, content=content, type="json")
    it.run("config rollback client.json --group SHOP --namespace dev")
    # The Raft command of this entry has several pieces. Encrypted, they do not compress.
    if not it.is_encrypted:
        it.run("config set large", stdin="line\n" * 14_000)


def fill_synced_entries(it: Contents) -> None:
    """Copy an entry from another node, which stores the ledger of `config sync`."""
    with tempfile.TemporaryDirectory() as folder:
        token = Path(folder, "token")
        token.touch(0o600)
        token.write_text(ADMIN_TOKEN)
        words = ["--bind", SOURCE, "--data-dir", f"{folder}/data", "--cores", "1"]
        words += ["--token-file", str(token), "--log", "error"]
        with subprocess.Popen([BINARY, *words]) as node:
            try:
                time.sleep(2)
                Contents(SOURCE).run("status --wait 120")
                Contents(SOURCE).run("config set synced 1 --namespace copied")
                source = ["--from", f"{SOURCE}:9615", "--from-token-file", str(token)]
                it.run("config sync --namespace copied", *source)
            finally:
                node.kill()


def note_entries(it: Contents) -> None:
    """Note each config entry, gray version and version of the history."""

    def omitted(row: dict[str, Any]) -> list[str]:
        # The MD5 stands for a long content.
        return ["stale", "content"] if row["dataId"] == "large" else ["stale"]

    def name(row: dict[str, Any]) -> str:
        fields = ("namespace", "group", "dataId")
        return urllib.parse.urlencode({field: row[field] for field in fields})

    # Unlike later releases, 0.6.0 does not list an entry that has only gray versions.
    read = it.get if is_since(6) and not is_since(7) else it.note
    rows = read("/api/configs")["configs"]
    if is_since(6):
        rows = rows + it.note("/api/configs/gray")["configs"]
    for row in rows:
        gray = f"&gray={row['gray']}" if row.get("gray") else ""
        it.note(f"/api/config?{name(row)}{gray}", *omitted(row))
    for row in it.note("/api/config/history", "stale", in_backup=False)["versions"]:
        target = f"/api/config/version?{name(row)}&version={row['version']}"
        it.note(target, *omitted(row), in_backup=False)


def fill_nacos_leases(it: Contents) -> None:
    """Register Nacos 1 instances: with default and long timers, disabled and changed."""
    timers = ("heart.beat.timeout", "ip.delete.timeout")
    long = {f"preserved.{timer}": "3600000" for timer in timers}
    service = {"serviceName": HEARTBEATS, "ip": "10.0.1.5"}

    def register(port: int, metadata: dict[str, str], **more: object) -> None:
        fields = {**service, "port": port, "metadata": json.dumps(metadata), **more}
        it.change_nacos("POST", "/v1/ns/instance", **fields)

    register(1, {})
    register(2, {}, enabled="false")
    register(3, long)
    register(4, long, enabled="false")
    # A script changes the weight, so that the instance differs from its heartbeats.
    register(5, long)
    beat = {**service, "port": 5, "weight": 1, "cluster": "DEFAULT", "metadata": long}
    it.change_nacos("PUT", "/v1/ns/instance/beat", **service, beat=json.dumps(beat))
    register(5, long, weight=5)
    register(6, long)
    it.run(f"instance offline {HEARTBEATS} 10.0.1.5:6 --pin")
    time.sleep(2)
    query = f"serviceName={HEARTBEATS}&clusterName=DEFAULT&pageNo=1&pageSize=9"
    target = it.as_admin(f"/nacos/v1/ns/catalog/instances?{query}")
    found = it.note(target, "healthy", "lastBeat", in_backup=False)["list"]
    assert sorted(row["port"] for row in found if not row["enabled"]) == [2, 4, 6]


def defer_rows(it: Contents, database: Path) -> None:
    """Write entries in bursts, until a standalone node has put off their rows."""

    def write(number: int) -> None:
        entry = {"dataId": f"burst-{number % 4}", "group": "SHOP", "content": number}
        it.change_nacos("POST", "/v1/cs/configs", **entry)

    with ThreadPoolExecutor(64) as writers:
        for _ in range(10):
            list(writers.map(write, range(64)))
            if b"config_rows" in database.read_bytes():
                break
        else:
            sys.exit("no burst was large enough")
    # A read of the history would write the rows.
    lists = ("/api/configs", "/api/config/history")
    it.answers[:] = [answer for answer in it.answers if answer["target"] not in lists]
    it.note("/api/configs")


def fill_cluster(it: Contents, drains: bool) -> None:
    """Store the number of copies, a drained node and a pause of the rebalancing."""
    if drains:
        it.run("copies 2")
        it.run("drain n2")
        it.run("status --wait 120")
    it.run("moves pause")


def fill_everything_else(it: Contents) -> None:
    """Store all that the release can, beyond what 0.1.0 could."""
    fill_keys(it)
    fill_entries(it)
    if is_since(6):
        fill_gray_versions(it)
    if is_since(10):
        fill_roles(it)
    if is_since(11):
        fill_synced_entries(it)
    if is_since(12):
        fill_drafts(it)
    fill_settings(it)
    note_entries(it)


def fill(hosts: list[str], contents: Contents):
    """Store one of everything, and return what a later release must find."""
    meta, nacos = f"http://{hosts[0]}:9615", f"http://{hosts[-1]}:8848/nacos/v1/ns"
    everything = "--publish * --subscribe * --read-config * --write-config *"
    contents.set_secret(f"add-key admin --may administer {everything} --anyway")
    contents.run("access add-key anonymous --publish * --subscribe *")
    contents.expect_login("admin")
    if is_since(7):
        contents.secrets["first"] = FIRST_PASSWORD
        contents.expect_login("first")
    time.sleep(2)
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
    http("POST", f"{meta}/api/clientManager/clientOff", "ips=10.0.0.7", FORM)
    http("GET", f"{meta}/renewSwitch/data/disable")
    node = ["--http", f"{hosts[0]}:9615"]
    fill_configs(node)
    lists = dict.fromkeys(services, providers)
    lists[services[0]] = fill_overrides(node, services[0], providers)
    add_key = ["access", "add-key", "--anyway", *node]
    run(
        *add_key, "anonymous", "--publish", "com.example.*,database", "--subscribe", "*"
    )
    configs = ["--read-config", "*", "--write-config", "orders*"]
    added = run(*add_key, "orders", "--publish", "orders*", "--may", "read", *configs)
    fill_everything_else(contents)
    if is_since(14):
        fill_nacos_leases(contents)
    lease = f"http://{hosts[-1]}:9603/v1/services/{LEASED}/10.0.1.4:80?ttl=3600"
    http("PUT", lease, "10.0.1.4:80", "text/plain")
    lists[LEASED] = ["10.0.1.4:80"]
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
        "logins": contents.logins,
        "answers": contents.answers,
    }
    if is_since(7):
        expected["leased"] = LEASED
    if is_since(14):
        expected["heartbeats"] = HEARTBEATS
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
        elif not line.startswith("#") and "center=" not in line:
            found.add(re.sub(r'(\w+)="[^"]*"', general, line.rsplit(" ", 1)[0]))
    return found


def pack(folder: Path, names: list[str]) -> None:
    """Replace the data directories with one archive, a hundredth of their size."""
    words = ["tar", "--create", "--use-compress-program", "zstd -19", "--numeric-owner"]
    subprocess.run([*words, "--file", "nodes.tar.zst", *names], cwd=folder, check=True)
    for name in names:
        shutil.rmtree(folder / name)


def record_data(kind, hosts, flags, signals):
    """Fill the nodes, end them with the signals, and return their metric series."""
    folder = FOLDER / kind
    folder.mkdir()
    variables = {**os.environ, "ROLLCALL__ADMIN__TOKEN": ADMIN_TOKEN}
    if is_since(7):
        variables["ROLLCALL__ACCESS__FIRST_USER"] = "first"
        variables["ROLLCALL__ACCESS__FIRST_PASSWORD"] = FIRST_PASSWORD
    with contextlib.ExitStack() as stack:
        if "encrypted" in kind:
            key = stack.enter_context(tempfile.NamedTemporaryFile("w", buffering=1))
            print(ENCRYPTION_KEY, file=key)
            variables["ROLLCALL__ENCRYPTION__KEY_FILE"] = key.name
        if kind == "cluster-encrypted":
            # Slot tables of the full size would take 5 MB. Only a debug build reads this.
            variables["ROLLCALL_TEST_SLOTS"] = "64"
        nodes = []
        for number, host in enumerate(hosts):
            words = [BINARY, "--bind", host, "--node-name", f"n{number}", *flags]
            words += ["--data-dir", f"n{number}", "--log", "error"]
            words += ["--cluster-listen", f"{host}:{LINK_PORT}"]
            node = subprocess.Popen(words, cwd=folder, env=variables)
            nodes.append(stack.enter_context(node))
            stack.callback(nodes[-1].kill)
        time.sleep(3)
        address = f"{hosts[0]}:9615"
        run("status", "--http", address, "--wait", "120")
        if len(hosts) > 1:
            fill_cluster(Contents(hosts[0]), drains=signals == STOP)
        contents = Contents(hosts[0], is_encrypted="encrypted" in kind)
        expected, connections = fill(hosts, contents)
        database, deferred = folder / "n0/operators.redb", None
        if is_since(14) and len(hosts) == 1 and signals == KILL:
            defer_rows(contents, database)
            deferred = database.read_bytes()
        status = json.loads(run("status", "--json", "--http", address))
        if len(hosts) > 1:
            expected["cluster"] = status["id"]
            expected["nodes"] = {it["name"]: it["id"] for it in status["nodes"]}
        (folder / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
        (folder / "backup.json").write_text(contents.plain_backup())
        if contents.is_encrypted:
            (folder / "backup-encrypted.json").write_text(contents.run("backup"))
        found = set.intersection(*map(series, hosts))
        for number in signals:
            for node in nodes:
                node.send_signal(number)
        for node in nodes:
            assert node.wait(60) == (0 if signals == STOP else -signal.SIGKILL)
        for connection in connections:
            connection.close()
        assert deferred in (None, database.read_bytes()), "the rows have caught up"
    pack(folder, [f"n{number}" for number in range(len(hosts))])
    return found


def record_authority(tls: Path) -> None:
    """Keep the authority for clients, with the revoked name `revoked`."""
    run("tls", "sign", "revoked", "--folder", tls)
    run("tls", "revoke", "revoked", "--folder", tls)
    (FOLDER / "tls").mkdir()
    for name in ("clients-ca.pem", "clients-ca.key"):
        (FOLDER / "tls" / name).write_bytes((tls / name).read_bytes())


def main():
    """Record everything."""
    FOLDER.mkdir(exist_ok=True)
    record_commands()
    with tempfile.TemporaryDirectory() as scratch:
        tls, secret, config = (Path(scratch, it) for it in ("tls", "secret", "config"))
        run("tls", "init", "--name", CLUSTER, "--hosts", "localhost", "--folder", tls)
        record_authority(tls)
        config.write_text(
            f'[tls]\ncertificate = "{tls}/node.pem"\nkey = "{tls}/node.key"\n'
        )
        secret.touch(0o600)
        secret.write_text(SECRET)
        common = ["--drain-ms", "0", "--cores"]
        flags = [*common, "2", "--config", config]
        single = record_data("single", ["127.0.0.1"], flags, STOP)
        record_data("single-killed", ["127.0.0.1"], flags, KILL)
        if is_since(14):
            record_data("single-encrypted-killed", ["127.0.0.1"], flags, KILL)
        hosts = [f"127.200.0.{number}" for number in (1, 2, 3)]
        meta = ",".join(f"{host}:{LINK_PORT}" for host in hosts)
        flags = [*common, "1", "--cluster", CLUSTER, "--meta", meta]
        flags += ["--cluster-secret-file", secret]
        cluster = record_data("cluster", hosts, flags, STOP)
        record_data("cluster-killed", hosts, flags, KILL)
        if is_since(14):
            record_data("cluster-encrypted", hosts, flags, STOP)
    (FOLDER / "metrics.txt").write_text("\n".join(sorted(single)) + "\n")
    (FOLDER / "cluster/metrics.txt").write_text(
        "\n".join(sorted(cluster - single)) + "\n"
    )


if __name__ == "__main__":
    main()
