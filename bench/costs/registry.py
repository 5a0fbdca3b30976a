"""The rows for the pages, commands and lists that cover a whole registry."""

import signal

from .client import check, check_count, wait_until
from .cluster import start
from .site import Rollcall, Round, fixture
from .table import Size, Suite

REGISTRY = Suite("registry")
SERVICES = Size(10_000, "services")
# The address of the only provider of the service `single`.
SINGLE = "198.19.255.1"


@fixture
def registry(site: Rollcall, count: int) -> None:
    """Bolt clients, one for ten services. A service has two providers and a consumer."""
    options = f"--protocols bolt --clients {max(count // 10, 2)} --services {count} --providers 2 --consumers 1"
    command = site.load_command(f"{options} --namespace {site.namespace} --change-rate 0 --duration 1h")
    generator = start(command, site.folder / "generator.log", site.cleanup)

    def is_loaded() -> bool:
        check(generator.poll() is None, "rollcall-bench has failed")
        nodes = site.admin.read("/api/cluster")["nodes"]
        return bool(sum(it["counts"]["subscribers"] for it in nodes if it["counts"]) >= count)

    wait_until(is_loaded, "the clients", poll_seconds=0.2)
    site.await_quiet(generator.pid)
    # Its heartbeats would count as the cost of the rows.
    generator.send_signal(signal.SIGSTOP)
    site.admin.change(f"/v1/services/single/{SINGLE}:80?ttl=3600", method="PUT")


REGISTRY.page("/console", SERVICES, 1, registry, "end to end")
REGISTRY.page("/console/services", SERVICES, 1, registry, "bench-")
REGISTRY.page("/console/services?sort=publishers", SERVICES, 10, registry, "bench-")
REGISTRY.page("/console/services?health=healthy", SERVICES, 10, registry, "bench-")
REGISTRY.page("/console/services?named=ingl", SERVICES, 10, registry, "single")
REGISTRY.page("/console/connections", SERVICES, 1, registry, "rollcall-bench")
REGISTRY.page("/console/history", SERVICES, 1, registry, SINGLE)
REGISTRY.command("status", SERVICES, 1, registry, "session,data,meta")
REGISTRY.command("list", SERVICES, 10, registry, "bench-")
REGISTRY.command(f"who {SINGLE}", SERVICES, 1, registry, "single")
REGISTRY.command("history", SERVICES, 1, registry, SINGLE)
REGISTRY.command("history single", SERVICES, 1, registry, SINGLE)


@REGISTRY.row("page of service names", "Nacos HTTP", SERVICES, 1)
def _(site: Rollcall, count: int) -> Round:
    registry(site, count)
    path = f"/nacos/v1/ns/service/list?namespaceId={site.namespace}&pageNo=1&pageSize=10"
    return site.repeat(lambda: check_count(site.nacos.read(path)["count"], count, "services"))


@REGISTRY.row("catalog", "/v1", SERVICES, 10)
def _(site: Rollcall, count: int) -> Round:
    registry(site, count)
    return site.repeat(lambda: check_count(site.admin.send("GET", "/v1/catalog").count(b'"bench-'), count, "services"))
