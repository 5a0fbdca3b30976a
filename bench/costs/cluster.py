"""Starts the nodes of Rollcall or of a peer on loopback, and reads their CPU time, memory and metrics."""

import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import NoReturn


class Nodes:
    """The processes of one server, which share one CPU."""

    def __init__(self, addresses: list[str], cleanup: ExitStack) -> None:
        self.addresses, self.cleanup = addresses, cleanup
        self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(dir=os.getenv("TMPDIR", "/var/tmp"))))
        self.nodes: list[subprocess.Popen[bytes]] = []

    def fail(self, reason: str) -> NoReturn:
        logs = [line for path in sorted(self.folder.glob("*.log")) for line in path.read_text().splitlines()[-5:]]
        sys.exit("\n".join([*logs, f"{Path(sys.argv[0]).name}: {reason}"]))

    def pids(self) -> list[int]:
        return [node.pid for node in self.nodes]

    def cpu_us(self) -> float:
        return cpu_us(self.pids())

    def compiler_us(self) -> float:
        """The part of the CPU time that Java's compiler took."""
        return 0

    def link_bytes(self) -> float:
        """Only Rollcall counts them."""
        return 0

    def memory_mib(self) -> float:
        """The mean resident memory of a node."""
        pages = [int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids()]
        return statistics.mean(pages) * os.sysconf("SC_PAGE_SIZE") / 2**20


class Cluster(Nodes):
    """Up to five Rollcall nodes with one core each."""

    def __init__(self, server: str, count: int, cleanup: ExitStack) -> None:
        network, first = f"127.77.{random.randint(0, 255)}", random.randrange(1, 250, 5)
        super().__init__([f"{network}.{first + number}" for number in range(count)], cleanup)
        self.server = server
        self.settings: Mapping[str, str] = {}
        # When the cluster will have spread its first replicas, for callers that wait for it.
        self.settled_at = 0.0

    def start(self, settings: Mapping[str, str]) -> None:
        """`settings` has names such as `ADMIN__TOKEN`."""
        self.settings = settings
        self.nodes = [self.start_node(address) for address in self.addresses]
        status = self.command("status", "--wait", "120", "--http", f"{self.addresses[0]}:9615")
        if subprocess.run(status, capture_output=True, check=False).returncode != 0:
            self.fail("the cluster is not ready")

    def command(self, *arguments: str) -> list[str]:
        return ["env", *(f"ROLLCALL__{name}={value}" for name, value in self.settings.items()), self.server, *arguments]

    def start_node(self, address: str) -> subprocess.Popen[bytes]:
        command = ["taskset", "--cpu-list", str(min(os.sched_getaffinity(0))), *self.command("--cores", "1")]
        command += ["--bind", address, "--node-name", address, "--data-dir", str(self.folder / address)]
        command += ["--meta", ",".join(self.addresses)] if len(self.addresses) > 1 else []
        return start(command, self.folder / f"{address}.log", self.cleanup)

    def key_file(self) -> str:
        """Writes a random key for the encryption of links or files."""
        path = self.folder / "key"
        path.touch(0o600)
        path.write_text(os.urandom(32).hex())
        return str(path)

    def metric(self, series: str) -> float:
        """The sum over the nodes."""
        opener, lines = urllib.request.build_opener(urllib.request.ProxyHandler({})), []
        for address in self.addresses:
            with opener.open(f"http://{address}:9603/metrics", timeout=30) as response:
                lines += response.read().decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(f"{series} "))

    def link_bytes(self) -> float:
        return self.metric("rollcall_link_sent_bytes_total")


def cpu_us(pids: Iterable[int]) -> float:
    # The id of a process's CPU clock, as clock_getcpuclockid(3) computes it.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids) * 1e6


def await_quiet(pids: list[int], sample_seconds: float, cpus_max: float = 0.05) -> None:
    """Waits, for up to 100 samples, until the processes use less than this share of a CPU."""
    for _ in range(100):
        before = cpu_us(pids)
        time.sleep(sample_seconds)
        if cpu_us(pids) - before < cpus_max * sample_seconds * 1e6:
            return


def start(command: list[str], log: Path, cleanup: ExitStack) -> subprocess.Popen[bytes]:
    with log.open("w") as output:
        process = cleanup.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
    cleanup.callback(process.kill)
    return process
