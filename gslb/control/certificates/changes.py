"""Finds HTTPS hosts that would lose their certificate through a reload or a renewal."""

import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

from gslb.config.compile.certificate_names import is_automatic, is_host_name, wildcard_of
from gslb.errors import TlsError
from gslb.http.tls.material import CertificateInfo
from gslb.model import KeyPair, Listener, Plan
from gslb.model.findings import ConfigFinding
lazy from gslb.http.tls.certificates import expired
lazy from gslb.http.tls.loader import read_pair


def https_hosts(plan: Plan) -> frozenset[str]:
    """Return the hosts that clients may use with HTTPS."""
    urls = (urlsplit(region.url) for region in plan.regions.values())
    return frozenset(
        (
            *plan.services,
            *plan.aliases,
            *(url.hostname or "" for url in urls if url.scheme == "https"),
        )
    )


def covered(hosts: Iterable[str], certificates: Iterable[CertificateInfo]) -> set[str]:
    """Return the hosts for which one of these certificates is valid (RFC 6125 §6.4.3)."""
    names = {name.lower() for info in certificates for name in info.names}
    return {host for host in hosts if {host, wildcard_of(host)} & names}


def lost_certificates(
    old: Plan, new: Plan, route_hosts: Iterable[str] = ()
) -> Iterator[ConfigFinding]:
    """Find hosts that lose their certificate, or get one that has expired. This reads the files.

    ``route_hosts`` are further hosts, for which `new` orders no automatic certificate.
    """
    before = _key_pairs(old.listeners)
    after = _key_pairs(new.listeners)
    if before == after:
        return
    hosts = https_hosts(old) & https_hosts(new)
    if is_automatic(new.listeners):  # names keep their certificates until they have automatic ones
        with_files = {one.address for one in new.listeners if _key_pairs([one])}
        switched = _key_pairs(one for one in old.listeners if one.address not in with_files)
        hosts -= covered(filter(is_host_name, hosts), _read_certificates(switched))
    hosts |= set(route_hosts)
    lost = covered(hosts, _read_certificates(before)) - covered(hosts, _read_certificates(after))
    for host in sorted(lost):
        text = f"{host}: no longer has a certificate for HTTPS"
        yield ConfigFinding.of("no-certificate", host, text=text)
    yield from _expired_certificates(after - before)


def _key_pairs(listeners: Iterable[Listener]) -> frozenset[KeyPair]:
    return frozenset(
        pair for listener in listeners if listener.tls is not None for pair in listener.tls.pairs
    )


def _read_certificates(pairs: Iterable[KeyPair]) -> Iterator[CertificateInfo]:
    """Yield the contents of these certificates.

    Those that can't be read are skipped, because the reload has already reported the new ones.
    """
    for pair in pairs:
        try:
            yield read_pair(pair).facts
        except TlsError:
            continue


def _expired_certificates(pairs: Iterable[KeyPair]) -> Iterator[ConfigFinding]:
    for pair in pairs:
        for info in _read_certificates([pair]):
            error = expired(info, time.time())
            if error is not None:
                text = f"{pair.certificate} {error} ({error.remedy})"
                yield ConfigFinding.of(
                    "expired-certificate", Path(pair.certificate).name, text=text
                )
