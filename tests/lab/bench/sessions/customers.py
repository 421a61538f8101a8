"""Customers of the shop: they log in, look at their account again and again, and notice when they are logged out.

A customer has the cookies of a browser, and a resolver that keeps an answer for its TTL. One who comes through the
front door stays at the region to which it redirects, by its name in the address bar, and presses reload if it is lost.

Over HTTP/2 all customers share one connection to each address, as behind a CDN. Like a browser, a customer asks the
resolver again only when that connection has ended, or has got a GOAWAY.
"""

from __future__ import annotations

import asyncio
import http.client
import threading
import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from http.cookiejar import CookieJar
from typing import Self
from urllib.parse import urlsplit
from urllib.request import Request

from gslb.tools.demo.clients import NoAnswer, query_dns
from tests.support.http2_channel import Channel

NAME = "www.example.com"
TIMEOUT_S = 5.0
THREADS = 8
CLICK_S = 2.0  # between two clicks of a customer
REDIRECTS_MAX = 5

Address = tuple[str, int]


@dataclass(frozen=True, slots=True)
class Page:
    """A response."""

    status: int
    headers: http.client.HTTPMessage
    text: str

    def info(self) -> http.client.HTTPMessage:
        """For the CookieJar."""
        return self.headers


class Http1:
    """A new connection for each request."""

    def get(self, address: Address, host: str, target: str, fields: dict[str, str]) -> Page:
        connection = http.client.HTTPConnection(*address, timeout=TIMEOUT_S)
        try:
            connection.request("GET", target, headers={"Host": host, **fields})
            response = connection.getresponse()
            return Page(response.status, response.headers, response.read().decode())
        finally:
            connection.close()

    def connection(self, address: Address) -> object:
        """The one that is open to this address, or None."""

    def close(self) -> None:
        """Nothing is open."""


class Http2:
    """The same by one connection to each address. They live in a thread of their own."""

    def __init__(self) -> None:
        self.counts = Counter[str]()
        self._channels: dict[Address, Channel] = {}
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()

    def get(self, address: Address, host: str, target: str, fields: dict[str, str]) -> Page:
        channel = self._channels.setdefault(address, Channel(address, self.counts))
        asking = asyncio.wait_for(
            channel.request("GET", host, target, tuple(fields.items())), TIMEOUT_S
        )
        response = asyncio.run_coroutine_threadsafe(asking, self._loop).result()
        headers = http.client.HTTPMessage()
        for name, value in response.fields:
            headers[name] = value
        return Page(response.status, headers, response.body.decode())

    def connection(self, address: Address) -> object:
        return self._channels[address].connection if address in self._channels else None

    def close(self) -> None:
        for channel in self._channels.values():
            self._loop.call_soon_threadsafe(channel.close)
        # the sockets close in the next turn
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


class Internet:
    """How customers reach the shop."""

    def __init__(self, dns: tuple[str, int], front: int, port: int, *, http2: bool = False) -> None:
        """`front`: the port of the front door; `port`: that of all regions."""
        self.dns = dns
        self.front = front
        self.port = port
        self.http = Http2() if http2 else Http1()
        # the address of a region that has a second node, and the address of that node
        self.second = "", ""


class Customer:
    """One customer. `losses`: the servers that didn't know them, though they had logged in, as "from → to"."""

    def __init__(
        self, number: int, kind: str, state: str, door: str, subnet: str, internet: Internet
    ) -> None:
        """`kind` and `state` choose the pool and the memory of the shop; `door`: "dns" or "front"."""
        self.kind = kind
        self.state = state
        self.door = door
        self._number = number
        self.subnet = subnet
        self._internet = internet
        self.clicks = 0
        self._life = 0
        self._begin()

    def _begin(self) -> None:
        self.is_new = False
        self._life = self._life + 1
        self.name = f"{self.kind}-{self.state}-{self.door}-{self._number}-{self._life}"
        self.server = ""  # where they are logged in
        self.losses: list[str] = []
        self.errors: list[str] = []
        self._cookies = CookieJar()
        self._origin = ""  # what the address bar shows
        self._resolved: dict[str, tuple[str, float]] = {}
        self._connections: dict[Address, object] = {}  # those of their last requests

    def click(self) -> None:
        """Looks at the account; logs in if the shop asks for it. If `is_new` is set, somebody else begins."""
        if self.is_new:
            self._begin()
        try:
            status, text, server = self._open("account")
            if status == 401:
                if self.server:
                    self.losses.append(f"{self.server} → {server}")
                    self.server = ""
                status, text, server = self._open(f"login?{self.name}")
            if (status, text) == (200, self.name):
                self.server = server
            else:
                self.errors.append(f"{status} {text[:80]}")
        except (NoAnswer, OSError, http.client.HTTPException) as error:
            self.errors.append(f"{type(error).__name__}: {error}")
        self.clicks += 1

    def move(self, subnet: str) -> None:
        """Comes from another network, by another resolver, and opens the shop anew."""
        self.subnet = subnet
        self._resolved.clear()
        self._origin = ""

    def _open(self, page: str) -> tuple[int, str, str]:
        """The status, the text, and the server that answers."""
        start = f"http://{NAME}" + (f":{self._internet.port}" if self.door == "dns" else "")
        url = f"{self._origin or start}/{self.kind}/{self.state}/{page}"
        for _ in range(REDIRECTS_MAX):
            response = self._get(url)
            if response.status not in {302, 307}:
                parts = urlsplit(url)
                self._origin = f"{parts.scheme}://{parts.netloc}"
                return response.status, response.text, response.headers.get("X-Server", "")
            url = response.headers["Location"]
        raise NoAnswer("too many redirects")

    def _get(self, url: str) -> Page:
        parts = urlsplit(url)
        request = Request(url)  # noqa: S310 - always http
        fields = {"X-Forwarded-For": self.subnet.replace(".0/24", ".9")}  # as from a CDN
        if self.kind == "header":
            fields["X-Device"] = self.name
        else:
            self._cookies.add_cookie_header(request)
            fields.update(request.header_items())
        address = self._address(parts.hostname or "", parts.port)
        target = f"{parts.path}?{parts.query}".rstrip("?")
        response = self._internet.http.get(address, parts.netloc, target, fields)
        self._connections[address] = self._internet.http.connection(address)
        if self.kind != "header":
            self._cookies.extract_cookies(response, request)
        return response

    def _address(self, name: str, port: int | None) -> Address:
        if port is None:
            return "127.0.0.1", self._internet.front
        address, until = self._resolved.get(name, ("", 0.0))
        used = self._connections.get((address, port))
        if until <= time.monotonic() and not (
            used and used is self._internet.http.connection((address, port))
        ):
            addresses, ttl_s, _ = query_dns(self._internet.dns, name, "A", self.subnet)
            address = addresses[0]
            self._resolved[name] = address, time.monotonic() + ttl_s
        first, second = self._internet.second
        return (second if address == first and self.clicks % 2 else address), port


class Customers:
    """All customers, each of whom clicks every CLICK_S while this context is open."""

    def __init__(self, all_of_them: Sequence[Customer]) -> None:
        self.all = tuple(all_of_them)
        self._stop = threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=(self.all[at::THREADS],))
            for at in range(THREADS)
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def click(self, times: int = 1, at_least_s: float = 0.0) -> None:
        """Waits until each customer has clicked so often from now on, and for `at_least_s`."""
        self._stop.wait(at_least_s)
        clicks_min = {
            customer: customer.clicks + times + 1 for customer in self.all
        }  # a click may be under way
        while any(customer.clicks < count for customer, count in clicks_min.items()):
            if self._stop.wait(0.05):
                return

    def _run(self, customers: Sequence[Customer]) -> None:
        while not self._stop.is_set():
            started = time.monotonic()
            for customer in customers:
                if self._stop.is_set():
                    return
                customer.click()
            self._stop.wait(started + CLICK_S - time.monotonic())
