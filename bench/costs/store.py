"""The rows for searches, drafts, pages and transfers in a large config store."""

import io
import itertools
import json
import zipfile
from contextlib import suppress
from functools import partial

from .client import FAILURES, Client, check, check_count, wait_until
from .cluster import cpu_us
from .site import Cost, Rollcall, Round, Site, fixture
from .table import Size, Suite

STORE, CATALOGS = Suite("store"), Suite("catalogs")
ENTRIES, DRAFTS, NAMESPACES = Size(10_000, "entries"), Size(90, "drafts"), Size(100, "namespaces")
# An upload of 100,000 entries would exceed the limits of the Nacos port.
UPLOADED = Size(1000, "entries")
CONFIGS = "/nacos/v1/cs/configs"
FIRST = "entry-000000"


def entry(number: int) -> dict[str, str]:
    content = f"marker=value-{number:06}\n" + "".join(f"setting.{it}={number * it}\n" for it in range(15))
    return {"group": "DEFAULT_GROUP", "dataId": f"entry-{number:06}", "content": content}


def import_entries(site: Rollcall, namespace: str, count: int) -> None:
    for numbers in itertools.batched(range(count), 1000, strict=False):
        site.admin.change("/api/configs/import", {"configs": [entry(it) | {"namespace": namespace} for it in numbers]})


@fixture
def entries(site: Site, count: int) -> None:
    if isinstance(site, Rollcall):
        import_entries(site, site.namespace, count)
    else:
        site.nacos.fill(count, lambda client, it: client.form(CONFIGS, entry(it) | {"tenant": site.namespace}, "true"))


def search(query: str, matches: int | None, site: Site, count: int) -> Round:
    """Without `matches`, all entries match."""
    entries(site, count)
    path = f"{CONFIGS}?tenant={site.namespace}&group=&pageNo=1&pageSize=10&{query}"
    if not isinstance(site, Rollcall) and not site.nacos.read(path)["totalCount"]:
        # r-nacos has no wildcards, and finds a part of a name without them.
        path = path.replace("*", "")

    def run() -> None:
        page = site.nacos.read(path)
        check_count(page["totalCount"], matches or count, "matches")
        check_count(sum("marker=" in it["content"] for it in page["pageItems"]), matches or 10, "entries")

    return site.repeat(run)


def check_entries(namespace: str, count: int, site: Rollcall) -> None:
    page = site.nacos.read(f"{CONFIGS}?tenant={namespace}&search=blur&dataId=entry-*&group=&pageNo=1&pageSize=1")
    check_count(page["totalCount"], count, "entries")
    check(page["pageItems"][0]["content"] == entry(0)["content"], "wrong content")


def check_archive(archive: bytes, count: int) -> None:
    check_count(sum("/entry-" in it for it in zipfile.ZipFile(io.BytesIO(archive)).namelist()), count, "files")


STORE.peer_row("page of entries", "Nacos HTTP", ENTRIES, 1)(partial(search, "search=blur&dataId=", None))
STORE.peer_row("search by name", "Nacos HTTP", ENTRIES, 1)(partial(search, f"search=accurate&dataId={FIRST}", 1))
STORE.peer_row("search by part of a name", "Nacos HTTP", ENTRIES, 10)(partial(search, "search=blur&dataId=*000001*", 1))
STORE.row("search by content", "Nacos HTTP", ENTRIES, 10)(
    partial(search, "search=blur&dataId=&config_detail=*value-000001*", 1)
)


@STORE.row("page of an empty group", "admin API", ENTRIES, 1)
def _(site: Rollcall, count: int) -> Round:
    entries(site, count)
    return site.repeat(lambda: site.admin.get(f"/api/configs?namespace={site.namespace}&group=EMPTY", '"configs":[]'))


STORE.page("/console/configs", ENTRIES, 1, entries, FIRST)
STORE.page("/console/configs?named=000000", ENTRIES, 10, entries, FIRST)
STORE.page("/console/configs?containing=value-000000", ENTRIES, 10, entries, FIRST)
STORE.page("/console/config/history", ENTRIES, 1, entries, "entry-")
STORE.command("config list", ENTRIES, 10, entries, "entry-")
STORE.command("config history", ENTRIES, 1, entries, "entry-")


@STORE.row("config export", "command", ENTRIES, 10)
def _(site: Rollcall, count: int) -> Round:
    entries(site, count)
    archive = site.folder / "export.zip"

    def run() -> Cost:
        cost = site.time(lambda: site.run("config", "export", str(archive), "--namespace", site.namespace))
        check_archive(archive.read_bytes(), count)
        return cost

    return run


@STORE.row("config import", "command", ENTRIES, 10)
def _(site: Rollcall, count: int) -> Round:
    entries(site, count)
    site.run("config", "export", archive := str(site.folder / "import.zip"), "--namespace", site.namespace)
    return site.on_empty_nodes(lambda empty: empty.run("config", "import", archive), partial(check_entries, "", count))


@STORE.row("backup", "command", ENTRIES, 10)
def _(site: Rollcall, count: int) -> Round:
    entries(site, count)
    backup = site.folder / "backup.json"

    def run() -> Cost:
        backup.unlink(missing_ok=True)
        cost = site.time(lambda: site.run("backup", str(backup)))
        check_count(backup.read_bytes().count(b"marker="), count, "entries")
        return cost

    return run


@STORE.row("restore", "command", ENTRIES, 10)
def _(site: Rollcall, count: int) -> Round:
    entries(site, count)
    site.run("backup", backup := str(site.folder / "restore.json"))
    return site.on_empty_nodes(
        lambda empty: empty.run("restore", backup), partial(check_entries, site.namespace, count)
    )


@STORE.row("start of a node", "process", ENTRIES, 10)
def _(site: Rollcall, count: int) -> Round:
    entries(site, count)
    cluster = site.cluster

    def is_ready() -> bool:
        with suppress(*FAILURES):
            site.admin.send("GET", "/readyz")
            return True
        return False

    def run() -> Cost:
        cluster.nodes[0].terminate()
        cluster.nodes[0].wait()
        site.reconnect()
        others_us = cpu_us(site.pids[1:])
        cluster.nodes[0] = cluster.start_node(site.host)
        site.pids = cluster.pids()
        wait_until(is_ready, "the node")
        site.await_quiet()
        cost = Cost(cluster.cpu_us() - others_us)
        check_entries(site.namespace, count, site)
        return cost

    return run


@STORE.row("proposal and approval of a draft", "admin API", ENTRIES, 1)
def _(site: Rollcall, count: int) -> Round:
    entries(site, count)
    author, numbers = add_author(site, "ann"), itertools.count()

    def review() -> None:
        content = f"draft={next(numbers)}"
        revision = author.change("/api/config/draft/propose?dataId=reviewed", {"content": content})["revision"]
        site.admin.change(f"/api/config/draft/approve?dataId=reviewed&author=ann&revision={revision}")
        site.admin.get("/api/config?dataId=reviewed", f'"{content}"')

    return site.repeat(review)


def add_author(site: Rollcall, name: str) -> Client:
    """The first key closes the Nacos port, so the rows for drafts come last."""
    password = "the-password-of-an-author"
    site.admin.change(f"/api/access/add?name={name}&readConfig=*&proposeConfig=*&anyway=true", {"password": password})
    author = Client(site.admin.address, {"Authorization": f"Bearer {name}:{password}"})
    site.cleanup.callback(author.close)
    return author


@fixture
def drafts(site: Rollcall, count: int) -> None:
    for numbers in itertools.batched(range(count), 100, strict=False):
        author = add_author(site, f"author-{numbers[0]}")
        for number in numbers:
            author.change(f"/api/config/draft/propose?dataId=draft-{number}", {"content": "proposed"})


@fixture
def namespaces(site: Rollcall, count: int) -> None:
    created = {f"team-{it}": {"name": f"Team {it}", "description": ""} for it in range(count)}
    site.admin.change("/api/configs/import", {"configs": [], "namespaces": created})


@fixture
def mcp_servers(site: Rollcall, count: int) -> None:
    def create(client: Client, number: int) -> None:
        server = {"name": f"tool-{number}", "protocol": "stdio", "versionDetail": {"version": "1.0.0"}}
        client.form("/nacos/v3/admin/ai/mcp", {"serverSpecification": json.dumps(server)}, '"code":0')

    site.nacos.fill(count, create)


STORE.command("config draft list", DRAFTS, 10, drafts, "draft-")
STORE.page("/console/configs/drafts", DRAFTS, 1, drafts, "draft-")


def export(site: Site) -> bytes:
    return site.nacos.send("GET", f"{CONFIGS}?exportV2=true&tenant={site.namespace}")


@CATALOGS.row("export", "Nacos HTTP", UPLOADED, 10)
def _(site: Rollcall, count: int) -> Round:
    entries(site, count)
    return site.repeat(lambda: check_archive(export(site), count))


@CATALOGS.row("import", "Nacos HTTP", UPLOADED, 10)
def _(site: Rollcall, count: int) -> Round:
    entries(site, count)
    boundary = "the-boundary-of-feature-costs"
    head = f'--{boundary}\r\nContent-Disposition: form-data; name="file"; filename="export.zip"\r\n\r\n'
    body = head.encode() + export(site) + f"\r\n--{boundary}--\r\n".encode()
    path, content_type = f"{CONFIGS}?import=true", f"multipart/form-data; boundary={boundary}"
    return site.on_empty_nodes(
        lambda it: it.nacos.send("POST", path, body, content_type), partial(check_entries, "", count)
    )


CATALOGS.page("/console/configs/ai", Size(100, "servers"), 1, mcp_servers, "tool-")
CATALOGS.page("/console/namespaces", NAMESPACES, 1, namespaces, "team-0")
