"""A CA for simulated clusters. It replaces gslb's ACME client, which has tests of its own.

It validates a challenge as strictly as possible: from the answer until the result, every edge that
is running must serve the TXT record. For an HTTP challenge, it sends a request to every address that
any edge gives to any city. Like Google and step-ca, it binds an external key to one account.
"""

import asyncio
import contextlib
import socket
import ssl
from dataclasses import dataclass, field
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding

from gslb.config.schema.acme import AcmeSection
from gslb.control.certificates.acme import issuer
from gslb.control.certificates.acme.models import (
    AccountRefused,
    OrderError,
    OrderProgress,
    RenewalWindow,
)
from gslb.edge.dns.wire import TXT
from tests.simulation.cluster import Cluster, address
from tests.simulation.customer_dns import CustomerDns
from tests.simulation.network import network
from tests.simulation.processes import UNIX_TIME_AT_START_S, Process, clock, current_process
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST
from tests.support.config.config_file import parse
from tests.support.repo.features import example
from tests.support.tls.certificates import Authority

DAY_S = 86_400
HTTPS_PORT = 443
CAA_IDENTITY = "ca.test"
REQUEST_MAX_S = 10.0
AUTOMATIC = {"address": f"0.0.0.0:{HTTPS_PORT}"} | parse(example("Automatic certificates"))
# OpenSSL reads the real clock. It accepts certificates whose validity covers these decades.
DECADES_S = 40 * 365 * DAY_S


@dataclass(slots=True)
class Order:
    edge: str
    name: str
    at_s: float
    serial: int = 0  # of its certificate, once that is issued
    is_answered: bool = False
    token: str = ""  # of an HTTP challenge
    validation: asyncio.Task[OrderError | None] | None = None
    asked: list[str] = field(default_factory=list)  # the hosts that have answered that challenge

    @property
    def text(self) -> str:
        return f"{self.token}.{self.edge:_<43}" if self.token else f"token-{self.at_s}"


class SimulatedCa:
    """Issues certificates on the virtual clock.

    Attributes:
        orders: All orders so far.
        backdate_s: How long before its issuance a certificate begins.
        lifetime_s: How long it lasts from then.
        ahead_s: How far the CA's clock has moved ahead of the virtual one.
        refusals: What it answers to orders, by name.
        unreachable_from: The edges that can't connect to it.
        windows: Its advice for renewals, by serial number.
        uses_other_key: Whether it issues certificates for a key of its own.
        validation_s: How long it takes to validate a challenge.
        polls: What it answers to the next polls of an order, by name.
        registrations: The edge of each request for an account.
        bindings: The edge that has used an external key, by its ID.
        dns: Where it looks up the names of HTTP challenges. `add_customer_dns` sets it.
        failed_validations: The error of each HTTP challenge that has failed.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.authority = Authority(cluster.file("gslb.yaml").path.parent / "ca")
        self.orders: list[Order] = []
        self.revoked: list[int] = []
        self.backdate_s = 0.0
        self.lifetime_s = 90.0 * DAY_S
        self.ahead_s = 0.0
        self.refusals: dict[str, OrderError] = {}
        self.unreachable_from: set[str] = set()
        self.windows: dict[int, RenewalWindow] = {}
        self.uses_other_key = False
        self.validation_s = 0.0
        self.polls: dict[str, list[OrderProgress | OrderError]] = {}
        self.registrations: list[str] = []
        self.bindings: dict[str, str] = {}
        self.dns: CustomerDns | None = None
        self.failed_validations: list[OrderError] = []
        issuer.connect = lambda settings, _: _Session(self, settings)

    @property
    def unix_s(self) -> float:
        return UNIX_TIME_AT_START_S + clock.elapsed_s + self.ahead_s

    def orders_for(self, name: str = NEAREST) -> list[Order]:
        return [order for order in self.orders if order.name == name]

    def skip(self, duration_s: float) -> None:
        """Move the time of day ahead, except at Redis, where all keys would expire at once."""
        self.ahead_s += duration_s
        for name, host in network.hosts.items():
            if name not in self.cluster.topology.stores:
                host.clock_error_s += duration_s

    def edges_without(self, text: str) -> list[str]:
        """Return the running edges whose workers have no TXT record with this text."""
        rdata = bytes([len(text)]) + text.encode()
        lacking = []
        for edge in filter(self.cluster.is_running, self.cluster.topology.edges):
            zones = self.cluster.nodes[edge]._control.publisher.status.updates.values()
            rrsets = [sets[TXT] for zone in zones for sets in zone.names.values()]
            if not any(rdata in rdatas for _, rdatas in rrsets):
                lacking.append(edge)
        return lacking

    def add_customer_dns(self) -> CustomerDns:
        """Add a resolver with the records of customers, for the nodes and for this CA."""
        self.dns = self.cluster.add("customer-dns", lambda host: CustomerDns(host, self.cluster))
        self.cluster.file("gslb.yaml").update("probe", resolvers=[self.dns.host.address])
        network.add_host("ca")
        return self.dns

    async def validate(self, order: Order) -> OrderError | None:
        """Validate an HTTP challenge. Return the error, if there is one."""
        try:
            addresses = await self.dns.addresses_everywhere(order.name)
            if not addresses:
                raise _refusal("dns", f"no valid A records found for {order.name}")
            for host_address in addresses:
                await self._request_challenge(order, host_address)
            if not self.dns.allows(order.name, CAA_IDENTITY):
                raise _refusal("caa", f"a CAA record for {order.name} prevents issuance")
        except OrderError as error:
            self.failed_validations.append(error)
            return error
        return None

    async def _request_challenge(self, order: Order, host_address: str) -> None:
        head = f"GET /.well-known/acme-challenge/{order.token} HTTP/1.1\r\nHost: {order.name}\r\n"
        try:
            async with asyncio.timeout(REQUEST_MAX_S):
                reader, writer = await asyncio.open_connection(host_address, HTTP_PORT)
                with contextlib.closing(writer):
                    writer.write(f"{head}Connection: close\r\n\r\n".encode())
                    response = (await reader.read()).decode()
        except OSError as error:
            raise _refusal("connection", f"{host_address}: {error!r}") from None
        head, _, body = response.partition("\r\n\r\n")
        if not head.startswith("HTTP/1.1 200") or body.rstrip() != order.text:
            raise _refusal("unauthorized", f"{host_address}: invalid response: {head[:12]}")
        order.asked.append(network.route(network.hosts["ca"], host_address).name)

    def issue(self, order: Order, request: bytes) -> str:
        key = x509.load_pem_x509_csr(request).public_key()
        if self.uses_other_key:
            key = ec.generate_private_key(ec.SECP256R1()).public_key()
        order.serial = self.orders.index(order) + 1
        begin_s = self.unix_s - self.backdate_s
        authority_key = self.authority._key
        certificate = (
            x509.CertificateBuilder()
            .subject_name(x509.Name([]))
            .issuer_name(self.authority.certificate.subject)
            .public_key(key)
            .serial_number(order.serial)
            .not_valid_before(datetime.fromtimestamp(begin_s, UTC))
            .not_valid_after(datetime.fromtimestamp(begin_s + self.lifetime_s, UTC))
            .add_extension(x509.SubjectAlternativeName([x509.DNSName(order.name)]), critical=True)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(authority_key.public_key()),
                critical=False,
            )
            .sign(authority_key, SHA256())
        )
        return certificate.public_bytes(Encoding.PEM).decode()

    def be_trusted(self) -> None:
        """From now on, issue certificates that nodes can verify, whatever the real date is."""
        self.backdate_s = DECADES_S
        self.lifetime_s = 2 * DECADES_S
        now = datetime.fromtimestamp(self.unix_s, UTC)
        old = self.authority.certificate
        builder = x509.CertificateBuilder(
            old.subject,
            old.subject,
            old.public_key(),
            1,
            now.replace(year=now.year - 40),
            now.replace(year=now.year + 40),
            list(old.extensions),
        )
        root = builder.sign(self.authority._key, SHA256())
        self.cluster.file("root.pem").path.write_bytes(root.public_bytes(Encoding.PEM))
        self.cluster.file("gslb.yaml").update("probe", ca="root.pem")


def _refusal(kind: str, detail: str) -> OrderError:
    return OrderError(f'ca.test refuses: "{kind}: {detail}"', kind=kind)


class _Session:
    """Has the methods of AcmeClient."""

    caa_identities = (CAA_IDENTITY,)

    def __init__(self, ca: SimulatedCa, settings: AcmeSection) -> None:
        self._ca = ca
        self._settings = settings
        self._edge = current_process.get().host.name
        self._has_account = False
        self._reach()

    def _reach(self) -> None:
        if self._edge in self._ca.unreachable_from:
            raise OrderError("ca.test can't be reached", affects_all=True, is_temporary=True)

    def register(self, edge: str) -> None:
        self._reach()
        if self._has_account:
            return
        self._ca.registrations.append(edge)
        external = self._settings.edge_accounts.get(edge, self._settings.external_account)
        if external and self._ca.bindings.setdefault(external.key_id, edge) != edge:
            raise AccountRefused("ca.test refuses: the key is bound", affects_all=True)
        self._has_account = True

    def begin(self, name: str, replaced_chain: str, *, by_http: bool = False) -> Order:
        assert self._has_account
        order = Order(self._edge, name, clock.elapsed_s)
        if by_http:
            order.token = f"token-{len(self._ca.orders):037}"
        self._ca.orders.append(order)
        if name in self._ca.refusals:
            raise self._ca.refusals[name]
        return order

    def advance(self, order: Order, request: bytes) -> OrderProgress:
        assert order.token or self._ca.edges_without(order.text) == []
        if not order.is_answered:
            order.is_answered = True
            if order.token:
                order.validation = Process(network.hosts["ca"]).start(self._ca.validate(order))
            return OrderProgress("", self._ca.validation_s)
        if order.validation is not None:
            if not order.validation.done():
                return OrderProgress()
            if error := order.validation.result():
                raise error
        if not self._ca.polls.get(order.name):
            return OrderProgress(self._ca.issue(order, request))
        response = self._ca.polls[order.name].pop(0)
        if isinstance(response, OrderError):
            raise response
        return response

    def renewal_window(self, chain: str) -> RenewalWindow | None:
        return self._ca.windows.get(_serial(chain))

    def revoke(self, chain: str, key: str) -> None:
        self._reach()
        self._ca.revoked.append(_serial(chain))


def _serial(chain: str) -> int:
    return x509.load_pem_x509_certificate(chain.encode()).serial_number


def use_automatic_certificates(cluster: Cluster) -> SimulatedCa:
    """Give each region an HTTPS listener for one service. The edges stand in for resolvers."""
    topology = cluster.topology
    cluster.file("cluster.key").path.write_text(cluster.key)
    file = cluster.file("gslb.yaml")
    file.update(
        "",
        acme={"agree_to_terms": True, "directory": "https://ca.test/directory"},
        secrets={"cluster": {"file": "cluster.key"}},
        services={NEAREST: {"regions": topology.regions}},
        reload={"canary": "0s"},
    )
    file.update("probe", resolvers=[address(edge) for edge in reversed(topology.edges)])
    for region in topology.regions:
        cluster.file(f"{region}.yaml").append("balancer/listen", AUTOMATIC)
    return SimulatedCa(cluster)


def served_serial(cluster: Cluster, host: str, name: str = NEAREST) -> int:
    """Return the serial number of the certificate that a host presents for a name; 0 for none."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    incoming = ssl.MemoryBIO()
    outgoing = ssl.MemoryBIO()
    tls = context.wrap_bio(incoming, outgoing, server_hostname=name)
    destination = address(cluster.topology.expand(host)[0]), HTTPS_PORT
    with contextlib.suppress(OSError), socket.create_connection(destination, 5) as sock:
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                tls.do_handshake()
                break
            if outgoing.pending:
                sock.sendall(outgoing.read())
            if data := sock.recv(65_536):
                incoming.write(data)
            else:
                incoming.write_eof()
        certificate = x509.load_der_x509_certificate(tls.getpeercert(binary_form=True))
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        if {name, f"*.{name.partition('.')[2]}"} & set(names.get_values_for_type(x509.DNSName)):
            return certificate.serial_number
    return 0
