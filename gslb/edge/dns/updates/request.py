"""Verifies dynamic updates, signed queries and transfer requests with the keys of a Plan.

Workers do this, so that control gets only updates with a valid signature.
"""

import ipaddress
from collections.abc import Iterable
from dataclasses import dataclass

from gslb.edge.dns.updates.tsig import (
    BADKEY,
    BADTIME,
    ERRORS,
    Signature,
    read_signature,
    sign,
    update_signature,
    verify,
)
from gslb.edge.dns.wire import (
    AXFR,
    CLASS_IN,
    HEADER_BYTES,
    IXFR,
    NOERROR,
    NOTAUTH,
    RCODES,
    REFUSED,
    error_response,
    is_update,
    name_text,
    parse_query,
    read_name,
    suffixes,
)
from gslb.edge.dns.zone_builder import wire_name
from gslb.errors import WireError
from gslb.http.client_address import parse_address
from gslb.model import Plan, Secondary, TsigKey

SECRETS_MAX = 8  # secrets of one key name that are tried for a query outside of the key's zones

_Network = ipaddress.IPv4Network | ipaddress.IPv6Network


@dataclass(frozen=True, slots=True)
class SignedRequest:
    """An update or a query, with the result of its verification.

    Attributes:
        result: 0 if the request is valid, otherwise the RCODE or the TSIG error.
        zone: The zone of an update or a transfer; "" for an unknown zone and for other queries.
        malformed: Why the request can't be parsed, or "".
        secondary: The entry of `secondaries` that permits a transfer.
    """

    wire: bytes
    result: int = NOERROR
    signature: Signature | None = None
    key: TsigKey | None = None
    zone: str = ""
    malformed: str = ""
    secondary: Secondary | None = None

    def response(self, result: int, now_s: int, answer: bytes = b"") -> bytes:
        """Build the response, signed if the request was. `answer` is the answer to a query."""
        error = result if result in ERRORS else NOERROR
        answer = answer or error_response(self.wire, rcode_of(result))
        if self.signature is None:
            return answer
        return sign(answer, self.signature, self.key, now_s, error)


def rcode_of(result: int) -> int:
    """Return the RCODE for a result, which is an RCODE or a TSIG error."""
    return NOTAUTH if result in ERRORS else result


def result_name(result: int) -> str:
    """Return the name of an RCODE or a TSIG error."""
    return ERRORS.get(result) or RCODES[result]


class RequestVerifier:
    """Checks whether an update, a signed query or a transfer request is authorized.

    `update` and `query` don't raise for a bad request. They return a `SignedRequest` with the
    result, which can also build the signed response. `reason` explains a refusal for the log.

    An instance has the zones and keys of one Plan. In all methods, `now_s` is Unix time.
    """

    def __init__(self, plan: Plan) -> None:
        # Both map the wire name of a zone to its name as text, and to its keys by their wire names.
        self._update_keys: dict[bytes, tuple[str, dict[bytes, TsigKey]]] = {}
        self._transfer_keys: dict[bytes, tuple[str, dict[bytes, TsigKey]]] = {}
        self._secondaries: dict[str, list[tuple[Secondary, tuple[_Network, ...]]]] = {}
        for name, zone in plan.zones.items():
            transfer_keys = (secondary.key for secondary in zone.secondaries if secondary.key)
            self._update_keys[wire_name(name)] = name, _keys_by_wire_name(zone.updates)
            self._transfer_keys[wire_name(name)] = name, _keys_by_wire_name(transfer_keys)
            self._secondaries[name] = [
                (secondary, tuple(map(ipaddress.ip_network, secondary.networks)))
                for secondary in zone.secondaries
            ]
        # The keys of all zones, by name and then by secret, since two zones may use the same name.
        self._all_keys: dict[bytes, dict[bytes, TsigKey]] = {}
        for _, keys in (*self._update_keys.values(), *self._transfer_keys.values()):
            for key_name, key in keys.items():
                by_secret = self._all_keys.setdefault(key_name, {})
                if len(by_secret) < SECRETS_MAX:
                    by_secret.setdefault(key.secret, key)

    def update(self, wire: bytes, now_s: int) -> SignedRequest:
        """Verify an update, and parse only as much of it as that requires."""
        try:
            zone, keys = self._update_keys.get(read_name(wire, HEADER_BYTES), ("", {}))
            signature = update_signature(wire)
        except WireError as error:
            return SignedRequest(wire, error.rcode, malformed=str(error))
        if signature is None:
            return SignedRequest(wire, REFUSED if zone else NOTAUTH, zone=zone)
        key = keys.get(signature.key)
        result = verify(wire, signature, key, now_s) if key is not None else BADKEY
        return SignedRequest(wire, result, signature, key, zone)

    def query(self, wire: bytes, now_s: int, source: str = "") -> SignedRequest:
        """Verify a signed query, or a transfer request from the address `source`.

        Any known key may sign a query, because a client that searches for its zone also queries
        other zones with its key. Only the keys of `secondaries` may transfer a zone.
        """
        try:
            query = parse_query(wire)
            signature = read_signature(wire, query.signature) if query.signature else None
        except WireError as error:
            return SignedRequest(wire, error.rcode, malformed=str(error))
        if query.type in {AXFR, IXFR} and query.cls == CLASS_IN:
            return self._verify_transfer(wire, query.name, signature, source, now_s)
        assert signature is not None  # other unsigned queries aren't relayed
        result = BADKEY
        key = None
        for key in self._candidate_keys(query.name, signature.key):
            result = verify(wire, signature, key, now_s)
            if result in {NOERROR, BADTIME}:
                break
        return SignedRequest(wire, result, signature, key)

    def _candidate_keys(self, name: bytes, key_name: bytes) -> Iterable[TsigKey]:
        """Return the keys named `key_name` in the zone of `name`, or else those in all zones."""
        origin = next((suffix for suffix in suffixes(name) if suffix in self._update_keys), None)
        zone_keys = []
        if origin is not None:
            for _, keys in (self._update_keys[origin], self._transfer_keys[origin]):
                if key_name in keys:
                    zone_keys.append(keys[key_name])
        return zone_keys or self._all_keys.get(key_name, {}).values()

    def _verify_transfer(
        self, wire: bytes, name: bytes, signature: Signature | None, source: str, now_s: int
    ) -> SignedRequest:
        """Verify a request to transfer the zone `name`: any signature, then the address."""
        zone, keys = self._transfer_keys.get(name, ("", {}))
        key = None
        if signature is not None:
            key = keys.get(signature.key)
            result = verify(wire, signature, key, now_s) if key is not None else BADKEY
            if result:
                return SignedRequest(wire, result, signature, key, zone)
        address = parse_address(source)
        for secondary, networks in self._secondaries.get(zone, ()):
            is_inside = address is not None and any(address in network for network in networks)
            if secondary.key == key and (is_inside or not networks):
                return SignedRequest(wire, NOERROR, signature, key, zone, secondary=secondary)
        return SignedRequest(wire, REFUSED, signature, key, zone)

    def reason(self, request: SignedRequest, now_s: int) -> str:
        """Explain why a request is refused, for the operator of the client."""
        signature = request.signature
        key = request.key
        if request.malformed:
            return request.malformed
        if is_update(request.wire) and not request.zone:
            return f"this node has no zone {name_text(read_name(request.wire, HEADER_BYTES))}"
        if not is_update(request.wire) and request.result == REFUSED:
            entry = f"the key {key.name}" if key is not None else "an entry without a key"
            return (
                f"its address is not among the `addresses` of {entry} "
                f"in the `secondaries` of {request.zone}"
            )
        if signature is None:
            return "it is not signed"
        return self._signature_problem(request, signature, now_s)

    def _signature_problem(self, request: SignedRequest, signature: Signature, now_s: int) -> str:
        name = name_text(signature.key)
        if is_update(request.wire):
            section = "updates"
            zones = self._update_keys
        else:
            section = "secondaries"
            zones = self._transfer_keys
        if request.key is None:
            keys = zones[wire_name(request.zone)][1] if request.zone else self._all_keys
            key_names = ", ".join(map(name_text, keys)) or "none"
            zone = request.zone or "any zone"
            return f"there is no key {name} in the `{section}` of {zone}, but {key_names}"
        if request.result == BADTIME:
            skew_s = abs(signature.signed_s - now_s)
            return f"the client's clock differs by {skew_s} s from this node's"
        if request.result == BADKEY:
            return (
                f"the client signs with {name_text(signature.algorithm)}, "
                f"but the key {name} is for {request.key.algorithm}"
            )
        return f"the client's secret for the key {name} differs from that in `{section}`"


def _keys_by_wire_name(keys: Iterable[TsigKey]) -> dict[bytes, TsigKey]:
    return {wire_name(key.name): key for key in keys}
