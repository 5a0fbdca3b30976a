"""Saturates several clusters in turns, each with a `rollcall-bench peak` of its own.

During a turn, the generators of the other clusters are stopped. It lasts from one progress line to the next.
The speed of a shared host changes within seconds, so small differences need the much shorter turns of `interleave`.
"""

import itertools
import os
import re
import signal
import statistics
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Self

from .cluster import Nodes, cpu_us, start

# The generator reports every round that is longer than 2 s.
ROUND_SECONDS = 2.1
SHORT_TURN_SECONDS = 0.1
SAMPLE_ROUNDS = 3
PROGRESS = re.compile(r"(\d+) responses/s.*\n")
WAIT_SECONDS_MAX = 900
SIZE_OPTIONS = {"query": "--services", "register": "--register-services", "push": "--push-services"}
HTTP_PREFIX = "http-"


@dataclass(frozen=True)
class Cost:
    """The rate in a turn, and what each operation took."""

    per_second: float
    cpu_us: float
    compiler_us: float
    generator_us: float
    link_bytes: float


class Load:
    """A generator that runs until it is killed, which saves the time to remove its data."""

    def __init__(self, generator: str, cluster: Nodes, operation: str, services: int, cleanup: ExitStack) -> None:
        self.cluster, self.log = cluster, cluster.folder / f"{operation}.log"
        command = ["taskset", "--cpu-list", str(max(os.sched_getaffinity(0))), generator, "peak"]
        command += ["--register-http"] if operation.startswith(HTTP_PREFIX) else []
        operation = operation.removeprefix(HTTP_PREFIX)
        command += ["--target", ",".join(cluster.addresses), "--metrics-port", "0", "--operations", operation]
        command += ["--warm-up", "0", "--duration", str(800 * ROUND_SECONDS), "--rounds", "800"]
        command += [SIZE_OPTIONS[operation], str(services)] if operation in SIZE_OPTIONS else []
        self.generator = start(command, self.log, cleanup)
        self.costs: list[Cost] = []

    def rates(self) -> list[int]:
        """The operations per second in each round so far. The nodes do not count cached queries."""
        return [int(it) for it in PROGRESS.findall(self.log.read_text())]

    def wait_until(self, is_done: Callable[[], object], poll_seconds: float = 0.2) -> None:
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while not is_done():
            if self.generator.poll() is not None or time.monotonic() > deadline:
                self.cluster.fail("the generator has failed")
            time.sleep(poll_seconds)

    def await_round(self, count: int) -> None:
        self.wait_until(lambda: len(self.rates()) >= count, poll_seconds=0.02)

    def await_operations(self, count: int) -> None:
        self.wait_until(lambda: sum(self.rates()) * ROUND_SECONDS >= count)

    def totals(self) -> list[float]:
        cluster = self.cluster
        return [cluster.cpu_us(), cluster.compiler_us(), cpu_us([self.generator.pid]), cluster.link_bytes()]

    def take_turn(self) -> None:
        rounds = len(self.rates())
        self.generator.send_signal(signal.SIGCONT)
        # This round includes the stop.
        self.await_round(rounds + 1)
        self.sample(1)
        self.generator.send_signal(signal.SIGSTOP)

    def take_short_turn(self) -> None:
        self.generator.send_signal(signal.SIGCONT)
        time.sleep(SHORT_TURN_SECONDS)
        self.generator.send_signal(signal.SIGSTOP)

    def follow(self, samples: int) -> None:
        self.await_round(len(self.rates()) + 1)
        for _ in range(samples):
            self.sample(SAMPLE_ROUNDS)

    def sample(self, rounds: int) -> None:
        """Records the cost of the next rounds. One must have just ended."""
        started_at, before, first = time.monotonic(), self.totals(), len(self.rates())
        self.await_round(first + rounds)
        seconds, after, rate = time.monotonic() - started_at, self.totals(), statistics.mean(self.rates()[first:])
        if rate == 0:
            self.cluster.fail("no operation has succeeded in a turn")
        self.costs.append(Cost(rate, *((b - a) / (rate * seconds) for a, b in zip(before, after, strict=True))))

    def warn_of_errors(self) -> None:
        if not (line := self.log.read_text().splitlines()[-1]).endswith(" 0 errors, lists right"):
            print(f"warning: {self.log.stem} at {self.cluster.addresses[0]}: {line}", file=sys.stderr)

    def cpu_us(self) -> float:
        return statistics.median(it.cpu_us for it in self.costs)

    def relative_to(self, other: Self) -> float:
        return statistics.median(a.cpu_us / b.cpu_us for a, b in zip(self.costs, other.costs, strict=True))


def interleave(loads: list[Load], samples: int) -> None:
    """A sample spans many turns, so it includes the time in which its cluster is idle."""
    for load in loads:
        load.await_round(1)
    for load in loads:
        load.generator.send_signal(signal.SIGSTOP)
    with ThreadPoolExecutor(len(loads)) as pool:
        followers = [pool.submit(it.follow, samples) for it in loads]
        for load in itertools.takewhile(lambda _: not all(it.done() for it in followers), itertools.cycle(loads)):
            load.take_short_turn()
        for follower in followers:
            follower.result()


def take_turns(loads: list[Load], rounds: int) -> None:
    for load in loads:
        load.await_round(1)
    for load in loads:
        load.generator.send_signal(signal.SIGSTOP)
    for load in loads * rounds:
        load.take_turn()
    for load in loads:
        load.warn_of_errors()
