"""HTTP clients for simulated tests: with any method, with cookies, with a WebSocket, or constant."""

import asyncio
import contextlib
import http.client
import http.cookies
import socket
from collections import Counter
from collections.abc import Iterator

from gslb.tools.demo.clients import HttpReply
from tests.simulation.cluster import Cluster, address
from tests.simulation.network import network
from tests.simulation.processes import Process, current_process
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST

TIMEOUT_S = 10.0
PAUSE_S = 0.1  # between the requests of a SteadyClient
TEXT_FRAME = 0x81
CLOSE_FRAME = 0x88


def address_of(cluster: Cluster, name: str) -> str:
    """Return the address of a host, or of the first node of a region."""
    return address(cluster.topology.expand(name)[0])


def request(
    cluster: Cluster, name: str, method: str = "GET", path: str = "/", **headers: str
) -> HttpReply:
    """Send a request on a new connection. The reply's `set-cookie` has one cookie on each line."""
    connection = http.client.HTTPConnection(address_of(cluster, name), timeout=TIMEOUT_S)
    with contextlib.closing(connection):
        connection.request(method, path, headers={"Host": NEAREST} | headers)
        response = connection.getresponse()
        fields = {key.lower(): "\n".join(response.headers.get_all(key)) for key in response.headers}
        return HttpReply(response.status, fields, response.read())


def responding_servers(cluster: Cluster, region: str = "dublin", count: int = 8) -> Counter[str]:
    """Send requests to a region, and count them by the server that responds. All must succeed."""
    replies = [cluster.get(region) for _ in range(count)]
    assert {reply.status for reply in replies} == {200}, replies
    return Counter(reply.body.decode() for reply in replies)


def serving_region(cluster: Cluster, region: str) -> str:
    """Return the region of the server that responds to a request to `region`; "" for an error."""
    return cluster.topology.region_of(cluster.get(region).body.decode())


@contextlib.contextmanager
def client_at(client_address: str) -> Iterator[None]:
    """Run a block of the test on a host with this address."""
    host = network.hosts.get(client_address) or network.add_host(client_address, client_address)
    token = current_process.set(Process(host))
    try:
        yield
    finally:
        current_process.reset(token)


class Browser:
    """A user of a Shop.

    Attributes:
        logins: How often the user had to log in.
        server: The server that has shown the last page.
    """

    def __init__(self, cluster: Cluster, path: str = "/", host: str = NEAREST) -> None:
        self._cluster = cluster
        self._path = path
        self._host = host
        self.cookies: dict[str, str] = {}
        self.logins = 0
        self.server = ""

    @property
    def cookie_header(self) -> str:
        return "; ".join(f"{name}={value}" for name, value in self.cookies.items())

    def send(self, region: str, method: str = "GET") -> HttpReply:
        headers = {"Host": self._host, "Cookie": self.cookie_header}
        reply = request(self._cluster, region, method, self._path, **headers)
        for line in reply.headers.get("set-cookie", "").splitlines():
            for name, morsel in http.cookies.SimpleCookie(line).items():
                self.cookies[name] = morsel.value
        return reply

    def visit(self, *regions: str) -> int:
        """Open the page twice at each region, and log in whenever necessary. Return `logins`."""
        for region in regions:
            if self.send(region).status == 401:
                self.logins += 1
                assert self.send(region, "POST").status == 200
            reply = self.send(region)
            assert reply.status == 200, reply
            self.server = reply.body.decode()
        return self.logins


class Connection:
    """A connection to a region on which a test sends and receives bytes."""

    def __init__(self, cluster: Cluster, region: str) -> None:
        self._socket = socket.create_connection((address_of(cluster, region), HTTP_PORT), TIMEOUT_S)

    def send_request(self, path: str, method: str = "GET", **headers: str) -> None:
        fields = {"Host": NEAREST} | headers
        lines = [f"{method} {path} HTTP/1.1", *(f"{key}: {value}" for key, value in fields.items())]
        self._socket.sendall("\r\n".join([*lines, "", ""]).encode())

    def read_until(self, end: bytes) -> bytes:
        data = b""
        while end not in data:
            received = self._socket.recv(4096)
            assert received, f"the connection was closed after {data!r}"
            data += received
        return data


class WebSocket(Connection):
    """A WebSocket for messages of less than 126 bytes."""

    def __init__(self, cluster: Cluster, region: str, cookie_header: str = "") -> None:
        super().__init__(cluster, region)
        handshake = {
            "Connection": "Upgrade",
            "Upgrade": "websocket",
            "Sec-WebSocket-Key": "dGhlIHNhbXBsZSBub25jZQ==",
            "Sec-WebSocket-Version": "13",
        }
        self.send_request("/", Cookie=cookie_header, **handshake)
        head = self.read_until(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 101"), head

    def exchange(self, message: str) -> str:
        """Send a message, and return the next one that arrives."""
        mask = bytes(4)  # it leaves the payload as it is
        self._socket.sendall(bytes([TEXT_FRAME, 0x80 | len(message)]) + mask + message.encode())
        return self._receive(TEXT_FRAME).decode()

    def wait_for_close(self) -> int:
        """Return the status code with which the other side closes the WebSocket."""
        return int.from_bytes(self._receive(CLOSE_FRAME)[:2])

    def _receive(self, expected_type: int) -> bytes:
        frame_type, size = self._socket.recv(2)
        assert frame_type == expected_type, hex(frame_type)
        return self._socket.recv(size)


class SteadyClient:
    """Keeps sending requests to one region, whatever DNS says, and also while a command runs.

    Attributes:
        region: That of the server which has responded last.
        failures: The responses other than 200, and the errors.
    """

    def __init__(self, cluster: Cluster, region: str, host: str = NEAREST) -> None:
        self._topology = cluster.topology
        self._address = address_of(cluster, region)
        self._host = host
        self.region = ""
        self.failures: list[object] = []
        self._task = current_process.get().start(self._run())

    def stop(self) -> None:
        assert not self._task.done()
        self._task.cancel()

    async def _run(self) -> None:
        while True:
            try:
                response = await asyncio.wait_for(self._get(), TIMEOUT_S)
            except OSError as error:
                response = repr(error)
            if response.startswith("HTTP/1.1 200"):
                self.region = self._topology.region_of(response.rpartition("\r\n")[2])
            else:
                self.failures.append(response)
            await asyncio.sleep(PAUSE_S)

    async def _get(self) -> str:
        reader, writer = await asyncio.open_connection(self._address, HTTP_PORT)
        with contextlib.closing(writer):
            head = f"GET / HTTP/1.1\r\nHost: {self._host}\r\nConnection: close\r\n\r\n"
            writer.write(head.encode())
            return (await reader.read()).decode()
