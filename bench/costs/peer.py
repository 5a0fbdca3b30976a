"""Starts Nacos or r-nacos with the scripts in `bench/peers`, and warms up a Java server."""

import os
import random
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from .client import FAILURES, Client
from .cluster import Nodes, start

PEERS = ["nacos", "rnacos"]
START_SECONDS_MAX = 300
# A Java server is warm once its compiler takes less of its CPU time.
COMPILER_SHARE_MAX = 0.04
WARM_UP_SAMPLE_SECONDS = 10
# The compiler can pause before the code is fully optimized.
WARM_UP_SECONDS_MIN = 240
WARM_UP_SECONDS_MAX = 600


class Peer(Nodes):
    def __init__(self, name: str, count: int, cleanup: ExitStack) -> None:
        # Each peer has ports of its own.
        first_port = random.randrange(20_000, 20_900, 50 * len(PEERS)) + 50 * PEERS.index(name)
        super().__init__([f"127.0.0.1:{first_port + 10 * it}" for it in range(count)], cleanup)
        script = Path(__file__).parent.parent / "peers" / f"{name}.sh"
        if subprocess.run([script, "check"], stdout=subprocess.DEVNULL, check=False).returncode != 0:
            self.fail(f"{name} is not installed")
        for index in range(count):
            (folder := self.folder / str(index)).mkdir()
            command = [str(it) for it in (script, "member", index, count, first_port, folder)]
            self.nodes.append(start(command, self.folder / f"{index}.log", cleanup))
        deadline = time.monotonic() + START_SECONDS_MAX
        while not all(map(is_ready, self.addresses)):
            if time.monotonic() > deadline or any(it.poll() is not None for it in self.nodes):
                self.fail(f"{name} is not ready")
            time.sleep(1)
        self.pin({min(os.sched_getaffinity(0))})

    def threads(self) -> list[Path]:
        return [thread for pid in self.pids() for thread in Path(f"/proc/{pid}/task").iterdir()]

    def pin(self, cpus: set[int]) -> None:
        for thread in self.threads():
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread.name), cpus)

    def compiler_us(self) -> float:
        total_ns = 0
        for thread in self.threads():
            with suppress(FileNotFoundError, ProcessLookupError):
                if "CompilerThre" in (thread / "comm").read_text():
                    total_ns += int((thread / "schedstat").read_text().split()[0])
        return total_ns / 1000

    @contextmanager
    def on_all_cpus(self) -> Iterator[None]:
        self.pin(os.sched_getaffinity(0))
        yield
        self.pin({min(os.sched_getaffinity(0))})

    def await_compiler(self) -> None:
        """Waits under load until the compiler is nearly idle."""
        deadline = time.monotonic() + WARM_UP_SECONDS_MAX
        time.sleep(WARM_UP_SECONDS_MIN if self.compiler_us() else 0)
        while (compiler_us := self.compiler_us()) and time.monotonic() < deadline:
            cpu_us = self.cpu_us()
            time.sleep(WARM_UP_SAMPLE_SECONDS)
            if self.compiler_us() - compiler_us < COMPILER_SHARE_MAX * (self.cpu_us() - cpu_us):
                break


def is_ready(address: str) -> bool:
    """r-nacos acknowledges writes before it can store them, so this reads one back."""
    with closing(Client(address)) as client:
        try:
            client.form("/nacos/v1/cs/configs", {"dataId": "ready", "group": "G", "content": "stored"}, "true")
            client.get("/nacos/v1/cs/configs?dataId=ready&group=G", "stored")
            client.form("/nacos/v1/ns/instance", {"serviceName": "ready", "ip": "127.0.0.1", "port": 1}, "ok")
        except FAILURES:
            return False
    return True
