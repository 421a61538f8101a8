"""Chooses what a node presents for a name until its first automatic certificate is in use."""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from gslb.config.compile.certificate_names import AutomaticName, certificate_name, wildcard_of
from gslb.control.certificates.acme.models import HeldCertificate

# This is less than any real version, and isn't 0, which would drain the name's service.
INTERIM_VERSION = 1


def interim_certificates(
    names: Mapping[str, AutomaticName], previous: Iterable[HeldCertificate], now: float
) -> dict[str, list[HeldCertificate]]:
    """Return, for each name, the previous certificates that are still valid for its hosts.

    Each is limited to these hosts, so that it never hides the new certificate of another name.
    """
    by_host: dict[str, list[HeldCertificate]] = {}
    for held in previous:
        if now < held.info.expires:
            for host in held.info.names:
                by_host.setdefault(host.lower(), []).append(held)

    # A wildcard also serves hosts that only the previous certificates name.
    hosts = {host for entry in names.values() for host in entry.hosts} | by_host.keys()
    uses: dict[tuple[str, HeldCertificate], list[str]] = {}
    for host in sorted(hosts):
        name = certificate_name(host, names)
        if name in names:
            for held in by_host.get(host) or by_host.get(wildcard_of(host), []):
                uses.setdefault((name, held), []).append(host)

    result: dict[str, list[HeldCertificate]] = {}
    for (name, held), served in uses.items():
        public = replace(held.public, name=name, version=INTERIM_VERSION)
        info = replace(held.info, names=tuple(served))
        result.setdefault(name, []).append(HeldCertificate(public, held.key, info))
    return result
