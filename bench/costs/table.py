"""Declares the rows, and formats their figures."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

from .client import check_count
from .site import Cost, Rollcall, Round, Site

# A row is marked if it grows this much faster than its job.
GROWTH_TOLERANCE = 1.5
LINE = "{:34} {:12} {:>28} {:>10} {:>10} {:>7} {:>4} {:>10} {:>10} {:>7} {:>10} {:>10} {:>7}  {}"
HEADER = LINE.format(
    *["feature", "interface", "sizes", "server us", "at 10x", "growth", "job"],
    *["command us", "at 10x", "growth", "peer us", "at 10x", "ratio", ""],
).rstrip()

# Prepares the data for a size, and returns the function that measures a round.
type Prepare[S] = Callable[[S, int], Round]


@dataclass(frozen=True)
class Size:
    usual: int
    unit: str


@dataclass(frozen=True)
class Row:
    feature: str
    interface: str
    size: Size
    # The growth that the job justifies at ten times the size.
    job: Literal[1, 10]
    prepare: Prepare[Rollcall]
    prepare_peer: Prepare[Site] | None = None

    def format(self, sizes: list[int], ours: list[Cost], peers: list[Cost]) -> str:
        """The lists have the usual size and then the large one. Without a peer, `peers` is empty."""
        server, command = [it.server_us for it in ours], [it.command_us for it in ours]
        is_steep = any(large > small * self.job * GROWTH_TOLERANCE for small, large in (server, command))
        marks = ["GROWS"] if is_steep else []
        peer_cells = ["-"] * 3
        if peers:
            ratio = min(peer.server_us / it.server_us for peer, it in zip(peers, ours, strict=True))
            peer_cells = [*(f"{it.server_us:,.0f}" for it in peers), f"{ratio:.1f}x"]
            marks += ["PEER"] if ratio < 2 else []
        cells = [self.feature, self.interface, f"{sizes[0]:,} / {sizes[1]:,} {self.size.unit}"]
        cells += [*growth_cells(*server), f"{self.job}x", *growth_cells(*command), *peer_cells]
        return LINE.format(*cells, " ".join(marks)).rstrip()


@dataclass
class Suite:
    """Rows that share their nodes and fixtures."""

    name: str
    rows: list[Row] = field(default_factory=list)

    def row(self, feature: str, interface: str, size: Size, job: Literal[1, 10]) -> Callable[[Prepare[Rollcall]], None]:
        return lambda prepare: self.rows.append(Row(feature, interface, size, job, prepare))

    def peer_row(
        self, feature: str, interface: str, size: Size, job: Literal[1, 10]
    ) -> Callable[[Prepare[Site]], None]:
        """A row that a peer has too."""
        return lambda prepare: self.rows.append(Row(feature, interface, size, job, prepare, prepare))

    def page(
        self, path: str, size: Size, job: Literal[1, 10], fill: Callable[[Rollcall, int], object], expected: str
    ) -> None:
        """A page of the console that must contain `expected`."""

        @self.row(path.removeprefix("/console") or "/", "console", size, job)
        def _(site: Rollcall, count: int) -> Round:
            fill(site, count)
            return site.page(path, expected)

    def command(
        self, line: str, size: Size, job: Literal[1, 10], fill: Callable[[Rollcall, int], object], expected: str
    ) -> None:
        """A command that must print `expected`. If its job grows, it must also print a line for each item."""

        @self.row(line, "command", size, job)
        def _(site: Rollcall, count: int) -> Round:
            fill(site, count)

            def run() -> None:
                output = site.run(*line.split(), expected=expected)
                if job == 10:
                    check_count(sum(expected in it for it in output.splitlines()), count, "lines")

            return site.repeat(run)


def growth_cells(small_us: float, large_us: float) -> list[str]:
    return [f"{small_us:,.0f}", f"{large_us:,.0f}", f"{large_us / small_us:.1f}x"] if small_us else ["-"] * 3
