"""Finds HTTPS hosts that would lose their certificate through a reload or a renewal."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

from gslb.config.compile.certificate_names import is_automatic, is_host_name, wildcard_of
from gslb.errors import ACCEPT_HINT, ConfigError, ConfigProblem, TlsError
from gslb.http.tls.material import CertificateInfo
from gslb.model import KeyPair, Listener, Plan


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


def refuse_lost_certificates(old: Plan, new: Plan, directory: Path) -> None:
    """Compare the certificates of two Plans, by reading their files.

    Raises:
        ConfigError: With `new`, a host loses its certificate, or gets one that has expired.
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
    lost = covered(hosts, _read_certificates(before)) - covered(hosts, _read_certificates(after))
    problems = [
        ConfigProblem(str(directory), 0, host, "no longer has a certificate for HTTPS")
        for host in lost
    ]
    problems += _expiry_problems(after - before, str(directory))
    if problems:
        remedy = f"if this is intended, {ACCEPT_HINT}"
        raise ConfigError(
            [
                *problems,
                ConfigProblem(str(directory), 0, "", "HTTPS clients would get errors", remedy),
            ]
        )


def _key_pairs(listeners: Iterable[Listener]) -> frozenset[KeyPair]:
    return frozenset(
        pair for listener in listeners if listener.tls is not None for pair in listener.tls.pairs
    )


def _read_certificates(pairs: Iterable[KeyPair]) -> Iterator[CertificateInfo]:
    """Yield the contents of these certificates.

    Those that can't be read are skipped, because the reload has already reported the new ones.
    """
    from gslb.http.tls.loader import read_pair  # noqa: PLC0415 - 17 MB that nodes without TLS do not need

    for pair in pairs:
        try:
            yield read_pair(pair).facts
        except TlsError:
            continue


def _expiry_problems(pairs: Iterable[KeyPair], directory: str) -> Iterator[ConfigProblem]:
    for pair in pairs:
        for info in _read_certificates([pair]):
            from gslb.http.tls.certificates import expired  # noqa: PLC0415 - already loaded

            error = expired(info, time.time())
            if error is not None:
                yield ConfigProblem(directory, 0, "", f"{pair.certificate} {error}", error.remedy)
