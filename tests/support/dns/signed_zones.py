"""A signed zone with a responder, signed by the real jobs. dnspython validates the answers."""

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

import dns.dnssec
import dns.message
import dns.name
import dns.rdata
import dns.rdatatype
import dns.rrset
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from gslb.control.dns.dnssec.combinations import has_limit
from gslb.control.dns.dnssec.content import ContentInputs, SignedPlan
from gslb.control.dns.dnssec.jobs import (
    OpenZone,
    SignCombinations,
    SignDynamic,
    SigningTerms,
    SignStatic,
)
from gslb.edge.dns.responder import Responder
from gslb.edge.dns.wire import TXT
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import Location, Plan, Record, Region, Service, Status, World, ZoneUpdates
from gslb.model.dnssec import Signatures, SigningKey, ZoneKeys
from gslb.steering.geo.locate import Locator
from gslb.steering.policies.failover import Failover
from tests.support.dns.zones import make_zone
from tests.support.measuring.counters import local_counters

ZONE = "example.com"
NOW_S = 1_800_000_000


def region(name: str, *ipv4: str, **fields: object) -> Region:
    return Region(name, Location(50, 0), ipv4, (), f"http://{name}.test", **fields)


EU = region("eu", "192.0.2.1", "192.0.2.2", "192.0.2.3")
US = region("us", "192.0.2.11", "192.0.2.12")
WWW = Service(f"www.{ZONE}", (EU, US), (Failover(),))


def full_name(name: str) -> str:
    return ZONE if name == "@" else f"{name}.{ZONE}"


def new_keys(path: Path) -> ZoneKeys:
    """Writes a private key to `path`."""
    private_key = ec.generate_private_key(ec.SECP256R1())
    pem = private_key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    path.touch(0o600)
    path.write_bytes(pem)
    dnskey = dns.dnssec.make_dnskey(private_key.public_key(), 13, flags=257).to_wire()
    key = SigningKey(dnskey, str(path), NOW_S)
    return ZoneKeys(key, (key,), (dnskey,), 3600)


def signed_plan(records: Iterable[str] = (), services: Iterable[Service] = (WWW,)) -> Plan:
    """Each record is like `mail A 192.0.2.25`."""
    fields = (record.split(maxsplit=2) for record in records)
    parsed = [Record(full_name(name), kind, 300, data) for name, kind, data in fields]
    zone = replace(make_zone(ZONE, {"ns.example.net": ()}, parsed), dnssec=True)
    by_name = {service.name: service for service in services}
    regions = {region.name: region for service in by_name.values() for region in service.regions}
    return Plan("test", 1, regions, by_name, {ZONE: zone})


def txt_updates(*names: str) -> dict[str, ZoneUpdates]:
    records = {wire_name(full_name(name)): {TXT: (60, (b"\5token",))} for name in names}
    return {ZONE: ZoneUpdates(len(names), records)}


def validate(response: dns.message.Message, dnskeys: dns.rrset.RRset, now_s: float) -> None:
    """Checks the signature of every set in the answer and authority sections."""
    assert response.answer or response.authority, response
    for section in (response.answer, response.authority):
        for rrset in section:
            if rrset.rdtype != dns.rdatatype.RRSIG:
                rrsigs = response.find_rrset(section, rrset.name, "IN", "RRSIG", rrset.rdtype)
                dns.dnssec.validate(rrset, rrsigs, {dnskeys.name: dnskeys}, now=now_s)
                assert rrset.ttl == rrsigs.ttl <= rrsigs[0].original_ttl


def texts(section: list[dns.rrset.RRset], kind: str) -> list[str]:
    rrsets = (rrset for rrset in section if rrset.rdtype == dns.rdatatype.from_text(kind))
    return sorted(rdata.to_text() for rrset in rrsets for rdata in rrset)


class SignedEdge:
    """Does what control does for one zone, but only when the test says so."""

    def __init__(
        self, folder: Path, records: Iterable[str] = (), services: Iterable[Service] = (WWW,)
    ) -> None:
        self.keys = new_keys(folder / "key.pem")
        self.now_s = NOW_S
        self.plan = signed_plan(records, services)
        self.source = SignedPlan(self.plan).sources[ZONE]
        self.status = Status()
        self.locator = Locator(None, self.plan.services)
        self.responder = Responder(
            World(self.plan, self.status), self.locator, local_counters(self.plan)
        )
        self.static = SignStatic(self.terms(), self.source).run({})
        self.restart_signer()
        self.sign_dynamic()

    def restart_signer(self) -> None:
        self._open_zones = {}
        OpenZone(self.source, self.static.chain).run(self._open_zones)

    def terms(self, previous: Signatures | None = None) -> SigningTerms:
        return SigningTerms(ZONE, self.keys, previous, self.now_s)

    def sign_static(self) -> None:
        self.static = SignStatic(self.terms(self.static.signatures), self.source).run({})
        self._swap()

    def sign_dynamic(self, **inputs: object) -> None:
        """`inputs` are fields of ContentInputs."""
        content = SignedPlan(self.plan).contents(ContentInputs({ZONE: self.keys}, **inputs))[ZONE]
        job = SignDynamic(self.terms(), self.source.version, content)
        self.dynamic = job.run(self._open_zones)
        self._swap()

    def sign_combinations(self) -> None:
        services = filter(has_limit, self.plan.services.values())
        classes = {service.name: self.locator.all_views(service.name) for service in services}
        job = SignCombinations(self.terms(), self.source.steered_names, classes, self.status)
        self.static = replace(self.static, combinations=job.run({})[0])
        self._swap()

    def set_status(self, **fields: object) -> None:
        self.status = replace(self.status, generation=self.status.generation + 1, **fields)
        self._swap()

    def _swap(self) -> None:
        status = replace(self.status, signatures={self.source.version: self.dynamic})
        self.responder.swap(World(self.plan, status, {self.source.version: self.static}))

    def query(
        self, name: str, kind: str, source: str = "127.0.0.1", **options: object
    ) -> dns.message.Message:
        query = dns.message.make_query(full_name(name), kind, **{"want_dnssec": True, **options})
        return dns.message.from_wire(self.responder.respond(query.to_wire(), source, "udp", 1.0))

    def validated(
        self, name: str, kind: str = "A", source: str = "127.0.0.1", **options: object
    ) -> dns.message.Message:
        """Asks twice, because the second answer may come from a cache."""
        rdatas = [
            dns.rdata.from_wire("IN", "DNSKEY", key, 0, len(key)) for key in self.keys.dnskeys
        ]
        for _ in range(2):
            response = self.query(name, kind, source, **options)
            validate(response, dns.rrset.from_rdata_list(f"{ZONE}.", 3600, rdatas), self.now_s)
        return response

    def addresses(self, name: str = "www", source: str = "127.0.0.1") -> list[str]:
        return texts(self.validated(name, "A", source).answer, "A")
