"""The rows for logins, keys, roles and TLS."""

import itertools
import json
import ssl
from contextlib import closing
from urllib.parse import urlencode

from .client import Client, check, check_count
from .site import Cost, Rollcall, Round, fixture
from .table import Size, Suite

ACCESS, TLS = Suite("access"), Suite("tls")
KEYS, ROLES, CONNECTIONS = Size(500, "keys"), Size(100, "roles"), Size(100, "connections")
PASSWORD = "the-password-of-feature-costs"
ENTRY = "/nacos/v1/cs/configs?dataId=entry&group=DEFAULT_GROUP"
QUERIES = "--clients 10 --services 10 --consumers 0 --change-rate 0 --query-rate 1000 --duration 0.5"


def add_user(site: Rollcall, name: str) -> None:
    site.admin.change(f"/api/access/add?name={name}&subscribe=own&anyway=true", {"password": PASSWORD})


def log_in(site: Rollcall, name: str) -> str:
    response = site.nacos.form("/nacos/v1/auth/login", {"username": name, "password": PASSWORD}, "accessToken")
    return str(json.loads(response)["accessToken"])


@fixture
def keys(site: Rollcall, count: int) -> None:
    add_user(site, "ann")
    site.admin.fill(count, lambda client, it: client.change(f"/api/access/add?name=key-{it}&subscribe=service-{it}"))


@fixture
def roles(site: Rollcall, count: int) -> str:
    """Returns the token of a user with all roles, and a namespace that only the last role may read."""

    def add_role(client: Client, number: int) -> None:
        namespace = site.namespace if number == count - 1 else f"team-{number}"
        client.change(f"/api/access/roles/add?name=role-{number:05}&permission=rw:{namespace}:*:*")
        client.change(f"/api/access/roles/bind?user=bob&role=role-{number:05}")

    add_user(site, "bob")
    site.admin.fill(count, add_role)
    # The fill can outlast the timeout of an idle connection.
    site.reconnect()
    site.admin.change(f"/api/config/set?dataId=entry&namespace={site.namespace}", {"content": "content"})
    return log_in(site, "bob")


@ACCESS.row("first login of a user", "Nacos HTTP", KEYS, 1)
def _(site: Rollcall, count: int) -> Round:
    keys(site, count)
    names = (f"user-{it}" for it in itertools.count())

    def run() -> Cost:
        add_user(site, name := next(names))
        return site.time(lambda: log_in(site, name))

    return run


@ACCESS.row("repeated login", "Nacos HTTP", KEYS, 1)
def _(site: Rollcall, count: int) -> Round:
    keys(site, count)
    return site.repeat(lambda: log_in(site, "ann"))


@ACCESS.row("sign-in", "console", KEYS, 1)
def _(site: Rollcall, count: int) -> Round:
    keys(site, count)
    origin = {"Origin": f"http://{site.admin.address}"}
    browser = site.cleanup.enter_context(closing(Client(site.admin.address, origin)))
    form = urlencode({"secret": f"ann:{PASSWORD}"}).encode()

    def sign_in() -> None:
        browser.send("POST", "/console/sign-in", form, "application/x-www-form-urlencoded", status=303)
        check("Set-Cookie" in browser.response_headers, "no cookie")

    return site.repeat(sign_in)


@ACCESS.row("change of a key", "admin API", KEYS, 1)
def _(site: Rollcall, count: int) -> Round:
    keys(site, count)
    numbers = itertools.count()
    return site.repeat(lambda: site.admin.change(f"/api/access/add?name=key-0&subscribe=other-{next(numbers)}"))


ACCESS.page("/console/users", KEYS, 1, keys, "key-0")
ACCESS.page("/console/operators", KEYS, 1, keys, "key-0")


@ACCESS.row("restore of keys", "command", KEYS, 10)
def _(site: Rollcall, count: int) -> Round:
    keys(site, count)
    site.run("backup", backup := str(site.folder / "keys.json"))
    return site.on_empty_nodes(
        lambda empty: empty.run("restore", backup),
        lambda empty: check_count(empty.admin.send("GET", "/api/access").count(b'"key-'), count, "keys"),
    )


@ACCESS.row("config read with many roles", "Nacos HTTP", ROLES, 1)
def _(site: Rollcall, count: int) -> Round:
    path = f"{ENTRY}&tenant={site.namespace}&accessToken={roles(site, count)}"
    return site.repeat(lambda: site.nacos.get(path, "content"))


@ACCESS.row("config read with many roles", "admin API", ROLES, 1)
def _(site: Rollcall, count: int) -> Round:
    roles(site, count)
    client = Client(site.admin.address, {"Authorization": f"Bearer bob:{PASSWORD}"})
    site.cleanup.callback(client.close)
    return site.repeat(lambda: client.get(f"/api/config?dataId=entry&namespace={site.namespace}", '"content"'))


@ACCESS.row("query with many roles", "gRPC", ROLES, 1)
def _(site: Rollcall, count: int) -> Round:
    roles(site, count)
    return site.load(f"{QUERIES} --key bob:{PASSWORD} --namespace {site.namespace}", "query")


ACCESS.page("/console/roles", ROLES, 1, roles, "role-00000")


@fixture
def tls_clients(site: Rollcall, count: int) -> Client:
    """Opens the connections, and returns one of them."""
    site.admin.change("/api/config/set?dataId=entry", {"content": "content"})
    context = ssl.create_default_context(cafile=site.authority)
    clients = [site.cleanup.enter_context(closing(Client(site.nacos.address, tls=context))) for _ in range(count)]
    for client in clients:
        client.get(ENTRY, "content")
    return clients[0]


@TLS.row("config read over TLS", "Nacos HTTP", CONNECTIONS, 1)
def _(site: Rollcall, count: int) -> Round:
    client = tls_clients(site, count)
    return site.repeat(lambda: client.get(ENTRY, "content"))


@TLS.row("TLS handshake and config read", "Nacos HTTP", CONNECTIONS, 1)
def _(site: Rollcall, count: int) -> Round:
    client = tls_clients(site, count)

    def connect_and_read() -> None:
        client.close()
        client.get(ENTRY, "content")

    return site.repeat(connect_and_read)


@TLS.row("query over TLS", "gRPC", Size(10, "instances"), 10)
def _(site: Rollcall, count: int) -> Round:
    return site.load(f"{QUERIES} --providers {count}", "query", "--tls-ca", site.authority)
