"""Finds HTTPS hosts that would lose their certificate through a reload or a renewal."""

import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from gslb.config.compile.certificate_names import (
    https_host,
    is_automatic,
    is_host_name,
    wildcard_of,
)
from gslb.errors import TlsError
from gslb.http.tls.material import CertificateInfo, CertifiedKey, Purpose
from gslb.model import KeyPair, Listener, Plan
from gslb.model.findings import ConfigFinding
from gslb.model.units import is_address
lazy from gslb.http.tls.certificates import expired, unsuitable
lazy from gslb.http.tls.loader import read_pair


def https_hosts(plan: Plan) -> frozenset[str]:
    """Return the hosts that clients may use with HTTPS."""
    urls = {region.url for region in plan.regions.values()}
    own_urls = {url for service in plan.services.values() for url in service.urls.values()}
    addresses = filter(is_address, map(https_host, own_urls))
    return frozenset((*plan.services, *plan.aliases, *map(https_host, urls), *addresses)) - {""}


def key_pairs(listeners: Iterable[Listener]) -> dict[KeyPair, bool]:
    """Return the certificates of these listeners, each with whether it is the first of one."""
    lists = [listener.tls.pairs for listener in listeners if listener.tls is not None]
    first = {pairs[0] for pairs in lists if pairs}
    return {pair: pair in first for pairs in lists for pair in pairs}


def covered(
    hosts: Iterable[str], pairs: Mapping[KeyPair, bool], infos: Mapping[KeyPair, CertificateInfo]
) -> set[str]:
    """Return the hosts for which clients get a valid certificate (RFC 6125 §6.4.3).

    A client that asks for an address sends no SNI, so it gets the first certificate.

    Args:
        hosts: Names and addresses.
        pairs: The result of `key_pairs`.
        infos: The contents of those that could be read.
    """
    names = {
        name.lower()
        for pair in pairs.keys() & infos.keys()
        for name in infos[pair].names
        if pairs[pair] or not is_address(name)
    }
    return {host for host in hosts if {host, wildcard_of(host)} & names}


def lost_certificates(
    old: Plan, new: Plan, route_hosts: Iterable[str] = ()
) -> Iterator[ConfigFinding]:
    """Find hosts that lose their certificate, or get an unusable one. This reads the files.

    ``route_hosts`` are further hosts, for which `new` orders no automatic certificate.
    """
    before = key_pairs(old.listeners)
    after = key_pairs(new.listeners)
    if before == after:
        return
    keys = _read_certificates(before | after)
    infos = {pair: key.facts for pair, key in keys.items()}
    hosts = https_hosts(old) & https_hosts(new)
    if is_automatic(new.listeners):  # names keep their certificates until they have automatic ones
        with_files = {one.address for one in new.listeners if key_pairs([one])}
        switched = key_pairs(one for one in old.listeners if one.address not in with_files)
        hosts -= covered(filter(is_host_name, hosts), switched, infos)
    hosts |= set(route_hosts)
    for host in sorted(covered(hosts, before, infos) - covered(hosts, after, infos)):
        text = f"{host}: no longer has a certificate for HTTPS"
        yield ConfigFinding.of("no-certificate", host, text=text)
    for pair, key in keys.items():
        expiry = expired(key.facts, time.time())
        if pair not in before and (error := expiry or unsuitable(key, [Purpose.SERVER])):
            text = f"{pair.certificate} {error} ({error.remedy})"
            name = Path(pair.certificate).name
            yield ConfigFinding.of(
                "expired-certificate" if expiry else "no-certificate", name, text=text
            )


def _read_certificates(pairs: Iterable[KeyPair]) -> dict[KeyPair, CertifiedKey]:
    """Return the contents of these certificates.

    Those that can't be read are skipped, because the reload has already reported the new ones.
    """
    keys = {}
    for pair in pairs:
        with suppress(TlsError):
            keys[pair] = read_pair(pair)
    return keys
