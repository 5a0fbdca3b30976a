"""The rows for a change of a config entry that has many listeners."""

import hashlib
import os
import selectors
import socket
import struct
from contextlib import ExitStack
from functools import partial
from http.client import HTTPResponse
from urllib.parse import urlencode

from .client import WAIT_SECONDS_MAX, check, check_count, wait_until
from .site import Cost, Rollcall, Round, Site
from .table import Size, Suite

LISTENING = Suite("listeners")
LISTENERS = Size(1000, "listeners")


class LongPolls:
    """Nacos 1 clients that listen to an entry of their own. Each has another address, by which a percentage selects."""

    def __init__(self, site: Site, count: int, cleanup: ExitStack) -> None:
        self.site, self.name = site, f"listened-{os.urandom(4).hex()}"
        self.query = f"namespace={site.namespace}&group=DEFAULT_GROUP&dataId={self.name}"
        self.selector = cleanup.enter_context(selectors.DefaultSelector())
        self.notified = 0
        self.publish("first")
        site.await_quiet()
        entry = f"{self.name}\2DEFAULT_GROUP\2{hashlib.md5(b'first').hexdigest()}\2{site.namespace}\1"
        body = urlencode({"Listening-Configs": entry})
        request = (
            f"POST /nacos/v1/cs/configs/listener HTTP/1.1\r\nHost: {site.nacos.address}\r\n"
            f"Long-Pulling-Timeout: 120000\r\nContent-Type: application/x-www-form-urlencoded\r\n"
            f"Content-Length: {len(body)}\r\n\r\n{body}"
        )
        host, port = site.nacos.address.rsplit(":", 1)
        for number in range(count):
            source = (f"127.77.{number // 250}.{number % 250 + 1}", 0)
            client = cleanup.enter_context(socket.create_connection((host, int(port)), WAIT_SECONDS_MAX, source))
            # A reset leaves no socket in TIME_WAIT.
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("2i", 1, 0))
            client.sendall(request.encode())
            self.selector.register(client, selectors.EVENT_READ, client)
        if isinstance(site, Rollcall):
            wait_until(lambda: self.waiting(site) == count, "the listeners")
        site.await_quiet()
        check(not self.selector.select(0), "a long poll has ended without a change")

    def publish(self, content: str) -> None:
        fields = {"tenant": self.site.namespace, "group": "DEFAULT_GROUP", "dataId": self.name, "content": content}
        self.site.nacos.form("/nacos/v1/cs/configs", fields, "true")

    def waiting(self, site: Rollcall) -> int:
        return int(site.admin.read(f"/api/config/listeners?{self.query}")["count"])

    def receive(self, silence_seconds: float) -> None:
        """Reads notifications until all clients have one, or no more arrive."""
        while self.selector.get_map() and (events := self.selector.select(silence_seconds if self.notified else 10)):
            for key, _ in events:
                self.selector.unregister(key.data)
                with HTTPResponse(key.data) as response:
                    response.begin()
                    check(response.status == 200 and self.name.encode() in response.read(), "wrong notification")
                self.notified += 1


def change_for_all(site: Site, count: int) -> Cost:
    with ExitStack() as cleanup:
        polls = LongPolls(site, count, cleanup)

        def change() -> None:
            polls.publish("second")
            polls.receive(silence_seconds=10)

        cost = site.time(change)
        check_count(polls.notified, count, "notifications")
        return cost


def change_for_half(site: Rollcall, count: int) -> Cost:
    with ExitStack() as cleanup:
        polls = LongPolls(site, count, cleanup)

        def change() -> None:
            site.admin.change(f"/api/config/set?{polls.query}", {"content": "second", "grayPercent": 50})
            polls.receive(silence_seconds=0.2)

        cost = site.time(change)
        check_count(polls.notified, count - polls.waiting(site), "notifications")
        # Six standard deviations.
        check(abs(polls.notified - count / 2) <= 3 * count**0.5, f"{polls.notified} of {count} are not half")
        return cost


@LISTENING.peer_row("config change", "long poll", LISTENERS, 10)
def _(site: Site, count: int) -> Round:
    return partial(change_for_all, site, count)


@LISTENING.row("config change for 50%", "long poll", LISTENERS, 10)
def _(site: Rollcall, count: int) -> Round:
    return partial(change_for_half, site, count)


@LISTENING.row("/config/listeners", "console", LISTENERS, 1)
def _(site: Rollcall, count: int) -> Round:
    def run() -> Cost:
        with ExitStack() as cleanup:
            return site.page(f"/console/config/listeners?{LongPolls(site, count, cleanup).query}", "127.77.0.")()

    return run


@LISTENING.peer_row("config change and its reads", "gRPC", LISTENERS, 10)
def _(site: Site, count: int) -> Round:
    options = f"--clients {count} --services 1 --providers 1 --consumers 0 --change-rate 0"
    return site.load(
        f"{options} --configs 1 --config-listeners {count} --config-write-rate 2 --duration 1", "config write"
    )
