"""An HTTP client that keeps its connection and checks every response."""

import json
import ssl
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection, HTTPException, HTTPMessage, HTTPSConnection
from subprocess import CalledProcessError
from typing import Any, Self
from urllib.parse import urlencode

WAIT_SECONDS_MAX = 120
FILL_CONNECTIONS = 16


class CheckError(Exception):
    """An operation has failed, or has returned something else than it should."""


FAILURES = (CheckError, HTTPException, OSError, LookupError, ValueError, CalledProcessError)


def check(condition: object, problem: str) -> None:
    if not condition:
        raise CheckError(problem)


def check_count(found: int, expected: int, items: str) -> None:
    check(found == expected, f"{found} {items} instead of {expected}")


def wait_until(is_done: Callable[[], object], event: str, poll_seconds: float = 0.05) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not is_done():
        check(time.monotonic() < deadline, f"timeout while waiting for {event}")
        time.sleep(poll_seconds)


class Client:
    def __init__(self, address: str, headers: Mapping[str, str] = {}, tls: ssl.SSLContext | None = None) -> None:
        self.address, self.headers, self.tls = address, headers, tls
        self.response_headers = HTTPMessage()
        self.connection = (
            HTTPSConnection(address, timeout=WAIT_SECONDS_MAX, context=tls)
            if tls
            else HTTPConnection(address, timeout=WAIT_SECONDS_MAX)
        )

    def close(self) -> None:
        """The next request connects again."""
        self.connection.close()

    def send(self, method: str, path: str, body: bytes = b"", content_type: str = "", status: int = 200) -> bytes:
        headers = {**self.headers, **({"Content-Type": content_type} if content_type else {})}
        try:
            self.connection.request(method, path, body or None, headers)
            response = self.connection.getresponse()
            content = response.read()
        except FAILURES:
            self.close()
            raise
        self.response_headers = response.headers
        if response.status != status:
            raise CheckError(f"{method} {path}: status {response.status}: {content[:200]!r}")
        return content

    def get(self, path: str, expected: str) -> None:
        content = self.send("GET", path)
        if expected.encode() not in content:
            raise CheckError(f"GET {path}: no {expected!r} in {content[:200]!r}")

    def read(self, path: str) -> Any:
        return json.loads(self.send("GET", path))

    def change(self, path: str, body: object = None, method: str = "POST") -> Any:
        """Sends JSON to the admin API or to `/v1`, which can refuse a change with status 200."""
        encoded = b"" if body is None else json.dumps(body).encode()
        response = json.loads(self.send(method, path, encoded, "application/json" if encoded else ""))
        check(response["success"], f"{method} {path}: {response}")
        return response.get("data")

    def form(self, path: str, fields: Mapping[str, object], expected: str, method: str = "POST") -> bytes:
        content = self.send(method, path, urlencode(fields).encode(), "application/x-www-form-urlencoded")
        check(expected.encode() in content, f"{method} {path}: no {expected!r} in {content[:200]!r}")
        return content

    def fill(self, count: int, create: Callable[[Self, int], object]) -> None:
        """Calls `create` for each number below `count`, on several connections, so that writes share their fsyncs."""

        def create_share(first: int) -> None:
            with closing(type(self)(self.address, self.headers, self.tls)) as client:
                for number in range(first, count, FILL_CONNECTIONS):
                    create(client, number)

        with ThreadPoolExecutor(FILL_CONNECTIONS) as pool:
            list(pool.map(create_share, range(FILL_CONNECTIONS)))
