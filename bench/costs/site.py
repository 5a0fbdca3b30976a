"""The servers that a row measures at one size, and the ways to time an operation on them."""

import json
import os
import resource
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import wraps
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Self, cast

from .client import Client, check
from .cluster import Cluster, await_quiet, cpu_us

TOKEN = "the-token-of-feature-costs"
ROUND_SECONDS = 0.1


@dataclass(frozen=True)
class Cost:
    """The CPU time of one operation."""

    server_us: float
    command_us: float = 0


type Round = Callable[[], Cost]


@dataclass(frozen=True)
class Programs:
    server: str
    generator: str
    nodes: int


class Site:
    """A server with the API of Nacos. Each site has its own namespace, because both sizes share a peer."""

    def __init__(self, generator: str, address: str, grpc_port: int, pids: list[int], cleanup: ExitStack) -> None:
        self.generator, self.grpc_port, self.pids, self.cleanup = generator, grpc_port, pids, cleanup
        self.namespace = f"costs-{os.urandom(4).hex()}"
        self.nacos = cleanup.enter_context(closing(Client(address)))
        self.fixtures: dict[object, object] = {}

    def reconnect(self) -> None:
        """Servers close idle connections."""
        self.nacos.close()

    def await_quiet(self, *other_pids: int) -> None:
        await_quiet([*self.pids, *other_pids], sample_seconds=0.1)

    def time(self, operation: Callable[[], object], seconds: float = 0) -> Cost:
        """Runs the operation at least once, and until `seconds` have passed."""
        server_before, command_before, count = cpu_us(self.pids), commands_cpu_us(), 0
        deadline = time.monotonic() + seconds
        while count == 0 or time.monotonic() < deadline:
            operation()
            count += 1
        return Cost((cpu_us(self.pids) - server_before) / count, (commands_cpu_us() - command_before) / count)

    def repeat(self, operation: Callable[[], object]) -> Round:
        self.await_quiet()
        operation()
        return lambda: self.time(operation, ROUND_SECONDS)

    def load_command(self, options: str) -> list[str]:
        command = [self.generator, "run", "--target", self.nacos.address, "--grpc-port", str(self.grpc_port)]
        command += ["--bolt-port", "9600", "--pid", ",".join(map(str, self.pids)), "--threads", "1"]
        return command + options.split()

    def load(self, options: str, operation: str, *arguments: str) -> Round:
        """A round is a run of `rollcall-bench`, which checks every response. `operation` is a row of its report."""

        def run() -> Cost:
            with NamedTemporaryFile() as report:
                command = [*self.load_command(options), *arguments, "--check", "--json", report.name]
                result = subprocess.run(command, capture_output=True, text=True, check=False)
                check(result.returncode == 0, f"rollcall-bench: {result.stdout[-300:]}{result.stderr[-300:]}")
                figures = json.loads(Path(report.name).read_text())
            count = sum(it["count"] for it in figures["operations"] if it["operation"] == operation)
            check(count and not figures["totals"]["failed_attempts"], f"{count} succeeded; errors: {figures['errors']}")
            return Cost(sum(it["cpu_seconds"] for it in figures["servers"].values()) * 1e6 / count)

        return run


class Rollcall(Site):
    """Nodes of our own, with the admin API and the commands. Requests go to the first node."""

    def __init__(self, programs: Programs, cleanup: ExitStack) -> None:
        self.programs = programs
        self.cluster = cluster = Cluster(programs.server, programs.nodes, cleanup)
        self.host, self.folder = cluster.addresses[0], cluster.folder
        tls = self.folder / "tls"
        self.run("tls", "init", "--name", "costs", "--hosts", ",".join(cluster.addresses), "--folder", str(tls))
        cluster.start(
            {
                "ADMIN__TOKEN": TOKEN,
                "TLS__CERTIFICATE": str(tls / "node.pem"),
                "TLS__KEY": str(tls / "node.key"),
                # No instance has this address, so none is probed.
                "NACOS__PROBE_NETWORKS": f"{self.host}/32",
                # The clients of a stopped generator stay, and all stay at the first node.
                "SESSION__IDLE_CLOSE_MS": "1h",
                "SESSION__BALANCE_AFTER_MS": "0",
            }
        )
        super().__init__(programs.generator, f"{self.host}:8848", 9848, cluster.pids(), cleanup)
        self.authority = str(tls / "nodes-ca.pem")
        self.admin = cleanup.enter_context(closing(Client(f"{self.host}:9603", {"Authorization": f"Bearer {TOKEN}"})))

    def reconnect(self) -> None:
        super().reconnect()
        self.admin.close()

    def run(self, *arguments: str, expected: str = "") -> str:
        """Runs a command, and returns its output."""
        environment = os.environ | {"ROLLCALL__ADMIN__TOKEN": TOKEN, "ROLLCALL_HTTP": f"{self.host}:9603"}
        command = [self.programs.server, *arguments]
        result = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        output = result.stdout + result.stderr
        check(result.returncode == 0 and expected in output, f"rollcall {' '.join(arguments)}: {output[-300:]}")
        return result.stdout

    def page(self, path: str, expected: str) -> Round:
        return self.repeat(lambda: self.admin.get(path, expected))

    def on_empty_nodes(self, operation: Callable[[Self], object], verify: Callable[[Self], object]) -> Round:
        """Each round starts other nodes, and times only the operation."""

        def run() -> Cost:
            with ExitStack() as cleanup:
                empty = type(self)(self.programs, cleanup)
                cost = empty.time(lambda: (operation(empty), empty.await_quiet()))
                verify(empty)
                return cost

        return run


def commands_cpu_us() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return (usage.ru_utime + usage.ru_stime) * 1e6


def fixture[S: Site, T](create: Callable[[S, int], T]) -> Callable[[S, int], T]:
    """Creates data once for each site, when the first row needs it."""

    @wraps(create)
    def cached(site: S, size: int) -> T:
        if (create, size) not in site.fixtures:
            site.fixtures[create, size] = create(site, size)
        return cast(T, site.fixtures[create, size])

    return cached
