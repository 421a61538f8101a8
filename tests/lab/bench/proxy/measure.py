"""Measures the proxies in each scenario, and verifies that each has the features of that scenario."""

import asyncio
import contextlib
import http.client
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from functools import partial
from http import HTTPStatus

from tests.lab.bench.comparison import Options, Row, by_turns
from tests.lab.bench.machine import (
    NotMeasuredError,
    Processes,
    accepts,
    cpu_seconds,
    memory_mib,
    settle,
    tree,
    wait_for,
)
from tests.lab.bench.proxy import servers, users
from tests.lab.bench.proxy.scenarios import BURST, HOST, HSTS, PREFIXES, SCENARIOS, Scenario
from tests.support.hosts.private_network import Addresses

LOG_DELAY_S = 0.25  # gslb writes its access log this much later, which must be counted


def cpu_rows(addresses: Addresses, processes: Processes, options: Options) -> Iterator[Row]:
    """The CPU time of a request in each scenario, in all processes of a proxy."""
    with contextlib.ExitStack() as groups:
        loads = {}
        for name in options.scenarios:
            group = groups.enter_context(processes.group(name))
            loads[SCENARIOS[name]] = start(SCENARIOS[name], addresses, group, options)

        runs = {
            scenario.title: {name: load.run for name, load in by_name.items()}
            for scenario, by_name in loads.items()
        }
        rows = list(by_turns(runs, options.rounds))
        for scenario, by_name in loads.items():
            if scenario.full_stack:
                for load in by_name.values():
                    load.verify_features()
    yield from rows


def memory_rows(addresses: Addresses, processes: Processes, options: Options) -> Iterator[Row]:
    """The memory after one scenario. It runs alone, because instances of a program share pages."""
    loads = start(SCENARIOS["full-h2"], addresses, processes, options)
    for load in loads.values():
        for _ in range(options.rounds):
            load.run()
    memory = {name: load.memory_mib() for name, load in loads.items()}
    yield Row("memory after the HTTP/2 load", "MiB", memory)


def start(
    scenario: Scenario, addresses: Addresses, processes: Processes, options: Options
) -> dict[str, Load]:
    """Starts the backends and all proxies, and returns the users of each."""
    site = servers.start_site(processes, scenario, addresses.host(1))
    proxies = [servers.gslb(site, name, program) for name, program in options.builds.items()]
    proxies += [servers.PEERS[name](site) for name in options.peers]
    loads = {proxy.name: Load(site, proxy, addresses) for proxy in proxies}
    for load in loads.values():
        load.prepare()
    return loads


class Load:
    """The users of one proxy."""

    def __init__(self, site: servers.Site, proxy: servers.Proxy, addresses: Addresses) -> None:
        self._site = site
        self._scenario = site.scenario
        self._proxy = proxy
        self._addresses = addresses
        self.scripts: list[list[users.Exchange]] = []
        self._requests = 0
        self._tls = ssl.create_default_context(cafile=site.certificate)
        self._tls.set_ecdh_curve("prime256v1")  # a host's default may be a much slower one

    def prepare(self) -> None:
        """Waits for the proxy, gets a session for each user, and warms up."""
        with self._naming_the_proxy():
            wait_for("its port", lambda: accepts(self._proxy.port, self._site.address), 60)
            wait_for("a response", self._is_serving)
            settle(self._proxy.pid)
            used = set()
            for user in range(self._scenario.users):
                cookie, ports = self._start_session(user)
                used.update(ports)
                self.scripts.append(users.script(self._scenario, user, cookie, ports))
            _require(used == set(self._site.servers), "the sessions aren't spread over the servers")
        self.run()

    def run(self) -> float:
        """One round on new connections. Returns the CPU time of a request in µs, without the handshakes."""
        with self.connected() as play:
            pids = tree(self._proxy.pid)
            before_s = cpu_seconds(pids)
            play()
            spent_s = cpu_seconds(pids) - before_s
        return spent_s / (self._scenario.users * users.REQUESTS) * 1e6

    @contextlib.contextmanager
    def connected(self) -> Iterator[Callable[[], None]]:
        """Connects the users, and yields a function that sends the requests of one round."""
        scenario = self._scenario
        with self._naming_the_proxy(), contextlib.ExitStack() as sockets:
            clients = []
            for user in range(scenario.users):
                sock = sockets.enter_context(self.connect(user, http2=scenario.http2))
                clients.append(users.Http2Client(sock) if scenario.http2 else users.Client(sock))
            yield partial(self._play, clients)

    def _play(self, clients: list[users.Client]) -> None:
        users.play(clients, self.scripts, self._scenario.in_flight)
        self._requests += len(clients) * users.REQUESTS
        if self._scenario.full_stack:
            time.sleep(LOG_DELAY_S)

    def memory_mib(self) -> float:
        return memory_mib(tree(self._proxy.pid))

    def verify_features(self) -> None:
        """Checks the log, the routes, HSTS and the rate limit. Every response has shown that sessions are sticky."""
        log = self._proxy.access_log
        with self._naming_the_proxy(), self.connect(self._scenario.users) as sock:
            wait_for(
                "a log line for each request",
                lambda: log.read_bytes().count(b"/small") >= self._requests,
            )
            response, body = get(sock, PREFIXES[0], "X-Beta: 1")
            _require(body.startswith(b"%d " % self._site.beta), "the route by a header is ignored")
            _require(response.getheader("Strict-Transport-Security") == HSTS, "HSTS is missing")
            if self._proxy.has_rate_limit:
                statuses = (get(sock, "/")[0].status for _ in range(4 * BURST))
                _require(HTTPStatus.TOO_MANY_REQUESTS in statuses, "the rate limit is off")

    def _is_serving(self) -> bool:
        with contextlib.suppress(OSError), self.connect(0) as sock:
            return get(sock, "/")[0].status == HTTPStatus.OK
        return False

    def _start_session(self, user: int) -> tuple[str, tuple[int, ...]]:
        """The proxy's cookie, if any, and the servers that may answer this user from now on."""
        if not self._scenario.full_stack:
            return "", self._site.servers
        with self.connect(user) as sock:
            response, body = get(sock, "/")
        cookie, _, _ = response.getheader("Set-Cookie", "").partition(";")
        _require(bool(cookie), "there is no session cookie")
        return cookie, (int(body.split()[0]),)

    def connect(self, user: int, *, http2: bool = False) -> ssl.SSLSocket:
        source = self._addresses.client(user), 0
        tcp = socket.create_connection((self._site.address, self._proxy.port), 30, source)
        tcp.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._tls.set_alpn_protocols(["h2" if http2 else "http/1.1"])
        sock = self._tls.wrap_socket(tcp, server_hostname=HOST)
        _require(sock.cipher()[0] == servers.CIPHER, f"the cipher is {sock.cipher()[0]}")
        return sock

    async def open_stream(self, user: int) -> asyncio.StreamWriter:
        """Like `connect`, for many handshakes at once."""
        _, writer = await asyncio.open_connection(
            self._site.address,
            self._proxy.port,
            ssl=self._tls,
            server_hostname=HOST,
            local_addr=(self._addresses.client(user), 0),
        )
        return writer

    @contextlib.contextmanager
    def _naming_the_proxy(self) -> Iterator[None]:
        name = self._proxy.name
        try:
            yield
        except (NotMeasuredError, OSError) as error:
            log = self._site.processes.log_tail(name)
            raise NotMeasuredError(f"{name}: {error}; its log ends with: {log}") from error


def get(sock: ssl.SSLSocket, target: str, *headers: str) -> tuple[http.client.HTTPResponse, bytes]:
    sock.sendall(
        "\r\n".join([f"GET {target} HTTP/1.1", f"Host: {HOST}", *headers, "", ""]).encode()
    )
    with http.client.HTTPResponse(sock) as response:
        response.begin()
        return response, response.read()


def _require(condition: bool, problem: str) -> None:
    if not condition:
        raise NotMeasuredError(problem)
