"""The rows for `rollcall config sync`. The servers' CPU time is that of the source and the target together."""

import itertools
import subprocess
import time
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from .client import check, wait_until
from .cluster import cpu_us, start
from .site import TOKEN, Cost, Rollcall, Round, fixture
from .store import ENTRIES, FIRST, check_entries, entries, entry
from .table import Suite

SYNC = Suite("sync")
# A follower polls its source every second.
POLL_SECONDS = 1.1


@dataclass(frozen=True)
class Follower:
    process: subprocess.Popen[bytes]
    target: Rollcall
    log: Path


def sync_command(source: Rollcall, target: Rollcall) -> list[str]:
    arguments = ["--from", source.host, "--http", target.host, "--namespace", source.namespace]
    return ["env", f"ROLLCALL_FROM_TOKEN={TOKEN}", *target.cluster.command("config", "sync", *arguments)]


def copy(source: Rollcall, count: int, cleanup: ExitStack) -> tuple[Rollcall, Cost]:
    entries(source, count)
    target = Rollcall(source.programs, cleanup)
    source.await_quiet()
    source_before = cpu_us(source.pids)
    cost = target.time(lambda: subprocess.run(sync_command(source, target), capture_output=True, check=True))
    cost = Cost(cost.server_us + cpu_us(source.pids) - source_before, cost.command_us)
    check_entries(source.namespace, count, target)
    return target, cost


@fixture
def follower(source: Rollcall, count: int) -> Follower:
    target, _ = copy(source, count, source.cleanup)
    log = source.folder / "sync.log"
    process = start([*sync_command(source, target), "--follow", "--prune"], log, source.cleanup)
    wait_until(lambda: "Synced" in log.read_text(), "the first comparison")
    return Follower(process, target, log)


@SYNC.row("config sync to empty nodes", "command", ENTRIES, 10)
def _(site: Rollcall, count: int) -> Round:
    def run() -> Cost:
        with ExitStack() as cleanup:
            return copy(site, count, cleanup)[1]

    return run


def follow_changes(is_synced: bool, source: Rollcall, count: int) -> Round:
    running = follower(source, count)
    pid, target, numbers = running.process.pid, running.target, itertools.count()
    servers = source.pids + target.pids

    def change(namespace: str) -> None:
        query, content = f"namespace={namespace}&dataId={FIRST}", f"changed={is_synced}-{next(numbers)}"
        source.admin.change(f"/api/config/set?{query}", {"content": content})
        time.sleep(POLL_SECONDS)
        source.await_quiet(pid, *target.pids)
        check(running.process.poll() is None, "config sync has exited")
        target.reconnect()
        if namespace == source.namespace:
            wait_until(lambda: target.admin.read(f"/api/config?{query}")["content"] == content, "the copy", 0.3)
        else:
            target.admin.send("GET", f"/api/config?{query}", status=404)

    def run() -> Cost:
        source.await_quiet(pid, *target.pids)
        servers_before, command_before = cpu_us(servers), cpu_us([pid])
        change(source.namespace if is_synced else "other")
        return Cost(cpu_us(servers) - servers_before, cpu_us([pid]) - command_before)

    return run


SYNC.row("--follow: change in its namespace", "command", ENTRIES, 1)(partial(follow_changes, True))
SYNC.row("--follow: change in another one", "command", ENTRIES, 1)(partial(follow_changes, False))


@SYNC.row("--follow: deletion", "command", ENTRIES, 1)
def _(source: Rollcall, count: int) -> Round:
    running = follower(source, count)
    pid, target, numbers = running.process.pid, running.target, itertools.count(1)
    servers = source.pids + target.pids

    def run() -> Cost:
        name = entry(next(numbers))["dataId"]
        source.await_quiet(pid, *target.pids)
        servers_before, command_before = cpu_us(servers), cpu_us([pid])
        source.admin.change(f"/api/config/delete?namespace={source.namespace}&dataId={name}")
        line = f"Deleted {source.namespace}/DEFAULT_GROUP/{name}"
        wait_until(lambda: line in running.log.read_text(), "the deletion")
        cost = Cost(cpu_us(servers) - servers_before, cpu_us([pid]) - command_before)
        target.reconnect()
        target.admin.send("GET", f"/api/config?namespace={source.namespace}&dataId={name}", status=404)
        return cost

    return run
