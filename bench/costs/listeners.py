"""The rows for a change of a config entry that has many listeners."""

import hashlib
import os
import re
import selectors
import socket
import struct
from abc import ABC, abstractmethod
from contextlib import ExitStack
from functools import partial
from http.client import HTTPResponse
from typing import Any
from urllib.parse import urlencode

from . import grpc
from .client import WAIT_SECONDS_MAX, check, check_count, wait_until
from .site import Cost, Rollcall, Round, Site
from .table import Size, Suite

LISTENING = Suite("listeners")
LISTENERS = Size(1000, "listeners")


class Listeners(ABC):
    """Clients that listen to an entry of their own. Each has another address, by which a percentage selects."""

    def __init__(self, site: Site, count: int, cleanup: ExitStack) -> None:
        self.site, self.name = site, f"listened-{os.urandom(4).hex()}"
        self.query = f"namespace={site.namespace}&group=DEFAULT_GROUP&dataId={self.name}"
        self.key = {"tenant": site.namespace, "group": "DEFAULT_GROUP", "dataId": self.name}
        self.selector = cleanup.enter_context(selectors.DefaultSelector())
        self.notified = 0
        self.publish("first")
        site.await_quiet()
        port, request = self.listen_request(hashlib.md5(b"first").hexdigest())
        host = site.nacos.address.rsplit(":", 1)[0]
        for number in range(count):
            source = (f"127.77.{number // 250}.{number % 250 + 1}", 0)
            client = cleanup.enter_context(socket.create_connection((host, port), WAIT_SECONDS_MAX, source))
            # A reset leaves no socket in TIME_WAIT.
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("2i", 1, 0))
            client.sendall(request)
            self.selector.register(client, selectors.EVENT_READ, client)
        if isinstance(site, Rollcall):
            wait_until(lambda: self.waiting(site)["count"] == count, "the listeners")
        site.await_quiet()
        for key, _ in self.selector.select(0):
            check(not self.on_readable(key.data), "a listener is notified without a change")

    @abstractmethod
    def listen_request(self, md5: str) -> tuple[int, bytes]:
        """The port, and what a client sends to it."""

    @abstractmethod
    def on_readable(self, client: socket.socket) -> bool:
        """Returns whether the client has the change."""

    def publish(self, content: str) -> None:
        self.site.nacos.form("/nacos/v1/cs/configs", self.key | {"content": content}, "true")

    def waiting(self, site: Rollcall) -> Any:
        return site.admin.read(f"/api/config/listeners?{self.query}")

    def receive(self, silence_seconds: float) -> None:
        """Reads notifications until all clients have one, or no more arrive."""
        while self.selector.get_map() and (events := self.selector.select(silence_seconds if self.notified else 10)):
            for key, _ in events:
                if self.on_readable(key.data):
                    self.selector.unregister(key.data)
                    self.notified += 1


class LongPolls(Listeners):
    """Nacos 1 clients."""

    def listen_request(self, md5: str) -> tuple[int, bytes]:
        address = self.site.nacos.address
        body = urlencode({"Listening-Configs": f"{self.name}\2DEFAULT_GROUP\2{md5}\2{self.site.namespace}\1"})
        request = (
            f"POST /nacos/v1/cs/configs/listener HTTP/1.1\r\nHost: {address}\r\n"
            f"Long-Pulling-Timeout: 120000\r\nContent-Type: application/x-www-form-urlencoded\r\n"
            f"Content-Length: {len(body)}\r\n\r\n{body}"
        )
        return int(address.rsplit(":", 1)[1]), request.encode()

    def on_readable(self, client: socket.socket) -> bool:
        with HTTPResponse(client) as response:
            response.begin()
            check(response.status == 200 and self.name.encode() in response.read(), "wrong notification")
        return True


class GrpcListeners(Listeners):
    """Nacos 2 clients that acknowledge a notification and read the content. The generator's share an address."""

    def listen_request(self, md5: str) -> tuple[int, bytes]:
        listen = {"listen": True, "configListenContexts": [self.key | {"md5": md5}]}
        return self.site.grpc_port, grpc.open_connection() + grpc.call(1, "ConfigBatchListenRequest", listen)

    def on_readable(self, client: socket.socket) -> bool:
        received = client.recv(1 << 16)
        check(received, "the server has closed a connection")
        if push := re.search(rb'ConfigChangeNotifyRequest.*?"requestId":"(.+?)"', received, re.DOTALL):
            acknowledgement = grpc.respond("ConfigChangeNotifyResponse", push[1].decode())
            client.sendall(acknowledgement + grpc.call(2, "ConfigQueryRequest", self.key))
        return b'"content":"second"' in received


def change_for_all(site: Site, count: int) -> Cost:
    with ExitStack() as cleanup:
        polls = LongPolls(site, count, cleanup)

        def change() -> None:
            polls.publish("second")
            polls.receive(silence_seconds=10)

        cost = site.time(change)
        check_count(polls.notified, count, "notifications")
        return cost


def change_for_half(kind: type[Listeners], site: Rollcall, count: int) -> Cost:
    with ExitStack() as cleanup:
        clients = kind(site, count, cleanup)

        def change() -> None:
            site.admin.change(f"/api/config/set?{clients.query}", {"content": "second", "grayPercent": 50})
            clients.receive(silence_seconds=0.2)

        cost = site.time(change)
        # A long poll ends with its notification, and a gRPC client goes on listening to the gray version.
        waiting = clients.waiting(site)
        selected = count - waiting["count"] + sum(waiting["gray"]["counts"].values())
        check_count(clients.notified, selected, "notifications")
        # Six standard deviations.
        check(abs(clients.notified - count / 2) <= 3 * count**0.5, f"{clients.notified} of {count} are not half")
        return cost


@LISTENING.peer_row("config change", "long poll", LISTENERS, 10)
def _(site: Site, count: int) -> Round:
    return partial(change_for_all, site, count)


@LISTENING.row("config change for 50%", "long poll", LISTENERS, 10)
def _(site: Rollcall, count: int) -> Round:
    return partial(change_for_half, LongPolls, site, count)


@LISTENING.row("config change and reads for 50%", "gRPC", LISTENERS, 10)
def _(site: Rollcall, count: int) -> Round:
    return partial(change_for_half, GrpcListeners, site, count)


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
