"""The rows for lists and changes of instances, in each protocol."""

import itertools
import json
import socket
import struct

from .client import Client, check, check_count, wait_until
from .site import Cost, Rollcall, Round, Site, fixture
from .table import Size, Suite

NAMING, STORED = Suite("naming"), Suite("stored")
INSTANCES, PERSISTENT, OVERRIDES = Size(200, "instances"), Size(1000, "instances"), Size(1000, "overrides")
INSTANCE = "/nacos/v1/ns/instance"


def host_of(number: int) -> str:
    """An address in the range for benchmarks."""
    return f"198.18.{number // 250}.{number % 250 + 1}"


def instance(service: str, number: int, **fields: object) -> dict[str, object]:
    return {"serviceName": service, "ip": host_of(number), "port": 80, **fields}


@fixture
def providers(site: Rollcall, count: int) -> None:
    site.admin.fill(
        count, lambda client, it: client.change(f"/v1/services/shop/{host_of(it)}:80?ttl=3600", method="PUT")
    )


def register(site: Site, service: str, count: int) -> str:
    """Registers instances that last for 15 s, and returns the path of their list."""
    path = f"{INSTANCE}/list?serviceName={service}&namespaceId={site.namespace}"
    site.nacos.fill(
        count, lambda client, it: client.form(INSTANCE, instance(service, it, namespaceId=site.namespace), "ok")
    )
    wait_until(lambda: len(site.nacos.read(path)["hosts"]) == count, "the instances")
    return path


@NAMING.peer_row("instance list", "Nacos HTTP", INSTANCES, 10)
def _(site: Site, count: int) -> Round:
    path = register(site, "listed", count)
    return site.repeat(lambda: check_count(site.nacos.send("GET", path).count(b'"ip"'), count, "instances"))


@NAMING.peer_row("registration", "Nacos HTTP", INSTANCES, 1)
def _(site: Site, count: int) -> Round:
    register(site, "changed", count)
    changes = (
        instance("changed", 0, namespaceId=site.namespace, metadata=f'{{"n":"{it}"}}') for it in itertools.count()
    )
    return site.repeat(lambda: site.nacos.form(INSTANCE, next(changes), "ok"))


@NAMING.row("instance list", "/v1", INSTANCES, 10)
def _(site: Rollcall, count: int) -> Round:
    providers(site, count)
    return site.repeat(
        lambda: check_count(site.admin.send("GET", "/v1/services/shop").count(b'"value"'), count, "values")
    )


@NAMING.row("renewal", "/v1", INSTANCES, 1)
def _(site: Rollcall, count: int) -> Round:
    providers(site, count)
    return site.repeat(lambda: site.admin.change(f"/v1/services/shop/{host_of(0)}:80?ttl=3600", method="PUT"))


@NAMING.row("A records over UDP", "DNS", INSTANCES, 1)
def _(site: Rollcall, count: int) -> Round:
    providers(site, count)
    resolver = site.cleanup.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    resolver.settimeout(5)
    resolver.connect((site.host, 9653))
    query = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + b"\4shop\10rollcall\0" + struct.pack("!2H", 1, 1)

    def resolve() -> None:
        resolver.send(query)
        response = resolver.recv(512)
        flags, _, answers = struct.unpack_from("!3H", response, 2)
        # A response holds about 30 addresses.
        check(
            flags & 15 == 0 and answers >= min(count, 25) and bytes([0, 4, 198, 18]) in response, "wrong DNS response"
        )

    return site.repeat(resolve)


@NAMING.row("/service", "console", INSTANCES, 1)
def _(site: Rollcall, count: int) -> Round:
    providers(site, count)
    return site.page("/console/service?id=shop%23@%23DEFAULT_INSTANCE_ID%23@%23DEFAULT_GROUP", "198.18.")


NAMING.command("instance list shop", INSTANCES, 10, providers, "198.18.")


@NAMING.row("registration", "Bolt", Size(1000, "services"), 1)
def _(site: Rollcall, count: int) -> Round:
    options = f"--protocols bolt --services {count} --providers 2 --consumers 0"
    return site.load(f"{options} --change update --change-rate 1000 --duration 0.5", "register")


@NAMING.row("pushed change", "Bolt", Size(100, "consumers"), 10)
def _(site: Rollcall, count: int) -> Round:
    options = f"--protocols bolt --clients 5 --services 1 --consumers {count}"
    return site.load(f"{options} --change update --change-rate 20 --duration 0.5", "register")


def store_instance(client: Client, number: int, version: int = 0) -> None:
    fields = instance(f"stored-{number // 10}", number, ephemeral="false", metadata=json.dumps({"n": str(version)}))
    client.form(INSTANCE, fields, "ok")


def override(client: Client, number: int, weight: int = 2) -> None:
    path = f"/api/instances/override?service=stored-{number // 10}&address={host_of(number)}:80"
    client.change(path, {"weight": weight})


@fixture
def persistent(site: Rollcall, count: int) -> None:
    """Each service has ten instances."""
    site.nacos.fill(count, store_instance)


@fixture
def overrides(site: Rollcall, count: int) -> None:
    persistent(site, count)
    site.await_quiet()
    site.admin.fill(count, override)


@STORED.row("persistent registration", "Nacos HTTP", PERSISTENT, 1)
def _(site: Rollcall, count: int) -> Round:
    persistent(site, count)
    versions = itertools.count(1)

    def run() -> Cost:
        cost = measure()
        site.await_quiet()
        site.nacos.get(f"{INSTANCE}/list?serviceName=stored-0", f'"n":"{next(versions) - 1}"')
        return cost

    measure = site.repeat(lambda: store_instance(site.nacos, 0, next(versions)))
    return run


@STORED.row("list of ten persistent instances", "Nacos HTTP", PERSISTENT, 1)
def _(site: Rollcall, count: int) -> Round:
    persistent(site, count)
    path = f"{INSTANCE}/list?serviceName=stored-0"
    return site.repeat(lambda: check_count(site.nacos.send("GET", path).count(b'"ip"'), min(count, 10), "instances"))


@STORED.row("change of an override", "admin API", OVERRIDES, 1)
def _(site: Rollcall, count: int) -> Round:
    overrides(site, count)
    weights = itertools.cycle([3, 4])
    return site.repeat(lambda: override(site.admin, 0, next(weights)))


STORED.command("instance overrides", OVERRIDES, 10, overrides, "stored-")
STORED.page("/console/operators", OVERRIDES, 1, overrides, "stored-")
