"""Light load from a client near each site, which uses its resolver and respects the TTL."""

import contextlib
import http.client
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass

import dns.exception
import dns.resolver

from tests.lab.deployment.deployment import DOMAIN, Deployment, log
from tests.lab.deployment.sites import Site
from tests.support.network import inside

INTERVAL_S = 0.2
TIMEOUT_S = 5.0  # as in glibc's resolver, which tries twice


@dataclass(frozen=True, slots=True)
class Request:
    duration_s: float
    has_failed: bool


class Clients:
    """Each request has a new connection to the first address of the answer, and is never retried."""

    def __init__(self, deployment: Deployment) -> None:
        self.requests: list[Request] = []
        self._deployment = deployment
        self._tls = ssl.create_default_context(cafile=deployment.folder / "root.pem")
        self._stopped = threading.Event()

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for site in self._deployment.sites:
                thread = threading.Thread(target=self._run, args=[site], daemon=True)
                thread.start()
                stack.callback(thread.join)
            stack.callback(self._stopped.set)
            yield

    def _run(self, site: Site) -> None:
        resolver = dns.resolver.Resolver(configure=False)
        resolver.nameservers = [site.client_address]
        resolver.cache = dns.resolver.Cache()
        resolver.timeout = TIMEOUT_S
        resolver.lifetime = 2 * TIMEOUT_S
        with inside(self._deployment.network.namespace(site.client)):
            while not self._stopped.wait(INTERVAL_S):
                started_s = time.monotonic()
                address = "its resolver"
                has_failed = False
                try:
                    address = resolver.resolve(DOMAIN, "A")[0].address
                    self._get(address)
                except (OSError, http.client.HTTPException, dns.exception.DNSException) as error:
                    log(f"    a request of {site.client} has failed at {address}: {error!r}")
                    has_failed = True
                self.requests.append(Request(time.monotonic() - started_s, has_failed))

    def _get(self, address: str) -> None:
        with contextlib.closing(http.client.HTTPConnection(DOMAIN)) as connection:
            plain = socket.create_connection((address, 443), TIMEOUT_S)
            connection.sock = self._tls.wrap_socket(plain, server_hostname=DOMAIN)
            connection.request("GET", "/")
            response = connection.getresponse()
            body = response.read()
        if response.status != 200:
            raise http.client.HTTPException(response.status, body[:200])
