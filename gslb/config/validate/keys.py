"""Reads and checks the certificates and keys that the configuration names.

These checks are optional, since the key files of a region's nodes are usually not on other hosts.
"""

import os
import ssl
from collections.abc import Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from gslb.config.compile.certificate_names import wildcard_of
from gslb.config.compile.plan import compile_plan
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.source import KeyChecks, Source
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import is_placeholder
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.pool import PoolSection
from gslb.config.schema.region import RegionFile
from gslb.config.validate.zones import path_of
from gslb.errors import ConfigError, TlsError
from gslb.http.tls.contexts import set_ciphers
from gslb.http.tls.material import CertificateInfo, CertifiedKey, Purpose
from gslb.model import KeyPair, Listener, ListenTls, ServerTls
from gslb.model.redis_url import parse_redis_url
lazy from gslb.http.tls.certificates import expired, unsuitable
lazy from gslb.http.tls.loader import read_authorities, read_pair

_MISSING_CERTIFICATE_REMEDY = "its clients use HTTPS: add one with this name"


def check_keys(
    main: Source[ClusterFile],
    regions: Sequence[Source[RegionFile]],
    checks: KeyChecks,
    config: Config | None,
) -> None:
    """Report every file that can't be used, at the line that names it."""
    services = main.model.services if main.model is not None else {}
    documents = [main.document, *(source.document for source in regions)]
    is_valid = not any(document.problems for document in documents)
    failover_names = {}
    if config is not None and is_valid and checks.now is not None:
        failover_names = _failover_names(config)
    region_names = {source.region for source in regions if source.region}
    for source in regions:
        region = source.model
        if region is None:
            continue
        if region.check is not None:
            _check_authorities(source.document, ("check",), region.check.ca)
        if region.balancer is None or checks.node not in {None, source.region}:
            continue
        served = {
            name: service.urls.get(source.region, region.url)
            for name, service in services.items()
            if source.region in service.regions
        }
        listen = region.balancer.listen
        tls_pools = {listener.pool for listener in listen if listener.pool and listener.tls}
        hosts = [
            host
            for name in served
            if services[name].tcp_pool not in tls_pools
            for host in (name, *services[name].aliases)
        ]
        urls = [urlsplit(url) for url in (region.url, *served.values())]
        https_hosts = {
            **failover_names.get(source.region, {}),
            **{
                url.hostname or "": _MISSING_CERTIFICATE_REMEDY
                for url in urls
                if url.scheme == "https"
            },
        }
        _check_listeners(
            source.document, ("balancer", "listen"), listen, checks, hosts, https_hosts
        )
        _check_redis(
            source.document, ("balancer", "limits_redis"), region.balancer.limits_redis, checks
        )
        for name, pool in region.balancer.pools.items():
            _check_pool(source.document, ("balancer", "pools", name), pool, checks)
    if main.model is None:
        return
    _check_cluster(main.document, main.model, checks)
    if checks.node not in region_names:
        _check_authorities(main.document, ("acme",), main.model.acme.ca)
        hosts = [host for name, service in services.items() for host in (name, *service.aliases)]
        for path, listen in _frontdoors(main.model, checks.node):
            _check_listeners(main.document, path, listen, checks, hosts)
        # An edge starts despite bad key files, because it may still have valid signatures.
        if checks.now is not None:
            _check_dnssec(main.document, main.model)


def _check_dnssec(document: Document, cluster: ClusterFile) -> None:
    directory = KeyDirectory(cluster.secrets.dnssec)
    for zone, section in cluster.zones.items():
        if section.dnssec:
            try:
                directory.check_private_keys(directory.read(zone))
            except ConfigError as error:
                document.problems.extend(error.problems)


def _check_cluster(document: Document, cluster: ClusterFile, checks: KeyChecks) -> None:
    """Check the files in ``gslb.yaml`` that all nodes use."""
    if cluster.admin.tls is not None:
        _check_listener(document, ("admin", "tls"), cluster.admin.tls, checks)
    _check_authorities(document, ("probe",), cluster.probe.ca)
    for name, service in cluster.services.items():
        if service.check is not None:
            path = (*path_of(document, "services", name), "check")
            _check_authorities(document, path, service.check.ca)
    for name, receiver in cluster.alerts.receivers.items():
        _check_authorities(document, ("alerts", "receivers", name), receiver.ca)
    for url in cluster.state.redis:
        _check_redis(document, ("state", "redis"), url, checks)
    _check_redis(document, ("state", "sessions_redis"), cluster.state.sessions_redis, checks)


def _check_redis(document: Document, path: KeyPath, url: str | None, checks: KeyChecks) -> None:
    """Check the files in a Redis URL, if this host has them. A node starts without Redis."""
    tls = parse_redis_url(url).tls if url else None
    if tls is None:
        return
    try:
        key = tls.key or tls.certificate
        if tls.certificate and key and os.access(key, os.R_OK):
            material = read_pair(KeyPair(tls.certificate, key))
            if checks.now is not None:
                _check_purpose(document, path, tls.certificate, material, Purpose.CLIENT)
        error = read_authorities(tls.ca).defect if tls.ca and os.access(tls.ca, os.R_OK) else None
    except TlsError as refusal:
        error = refusal
    if error is not None:
        document.tolerate(path, str(error), error.remedy)


def _failover_names(config: Config) -> dict[str, dict[str, str]]:
    """Return, for each region, the names of other regions whose HTTPS clients fail over to it.

    Each name is mapped to the remedy for a missing certificate.
    """
    names: dict[str, dict[str, str]] = {}
    for name, service in compile_plan(config).services.items():
        for region in service.regions:
            uses_https = service.url_of(region).startswith("https:")
            if service.home not in {"", region.name} and uses_https:
                names.setdefault(region.name, {})[name] = (
                    f"clients of {service.home} come here while it is down: use one certificate "
                    f"for all regions, such as *.{name.partition('.')[2]}"
                )
    return names


def _frontdoors(
    cluster: ClusterFile, node: str | None
) -> Iterator[tuple[KeyPath, tuple[Listener, ...]]]:
    """Yield the front door listeners of one edge, or of all for None, with their paths."""
    overridden = {
        name: edge.frontdoor
        for name, edge in cluster.edges.items()
        if "frontdoor" in edge.model_fields_set and "listen" in edge.frontdoor.model_fields_set
    }
    if node is None or node not in overridden:
        yield ("edge", "frontdoor", "listen"), cluster.edge.frontdoor.listen
    for name, door in overridden.items():
        if node in {None, name}:
            yield ("edges", name, "frontdoor", "listen"), door.listen


def _check_listeners(
    document: Document,
    path: KeyPath,
    listen: Sequence[Listener],
    checks: KeyChecks,
    hosts: Sequence[str],
    https_hosts: Mapping[str, str] = frozendict(),
) -> None:
    """Check the listeners of a node that serves ``hosts``.

    ``https_hosts`` are names that only HTTPS clients use, each with the remedy for a missing
    certificate.
    """
    secure = []
    for index, listener in enumerate(listen):
        if listener.tls is not None and listener.pool:  # its certificates serve no HTTPS client
            _check_listener(document, (*path, index, "tls"), listener.tls, checks)
        elif listener.tls is not None:
            secure.append((index, listener.tls))
    results = [
        _check_listener(document, (*path, index, "tls"), tls, checks) for index, tls in secure
    ]
    # A certificate for the wrong name doesn't keep a node from starting.
    if not secure or None in results or checks.now is None:
        return
    if any(tls.is_automatic for _, tls in secure):
        return
    names = {name.lower() for result in results if result is not None for name in result}
    serves_plain_http = any(
        listener.tls is None and not listener.pool and not listener.redirect for listener in listen
    )
    for host in dict.fromkeys([*https_hosts, *(() if serves_plain_http else hosts)]):
        if not {host, wildcard_of(host)} & names and not is_placeholder(host):
            certificates_path = (*path, secure[0][0], "tls", "certificates")
            document.add_at(
                certificates_path,
                f"no certificate is for {host}",
                https_hosts.get(host, _MISSING_CERTIFICATE_REMEDY),
            )


def _check_listener(
    document: Document, path: KeyPath, tls: ListenTls, checks: KeyChecks
) -> tuple[str, ...] | None:
    """Check a listener's TLS. Return the names in its certificates, or None if one is unusable."""
    certificates = [
        _check_pair(document, (*path, "certificates", index), pair, Purpose.SERVER, checks)
        for index, pair in enumerate(tls.pairs)
    ]
    try:
        set_ciphers(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), tls.ciphers)
    except TlsError as error:
        document.add_at((*path, error.part), str(error), error.remedy)
    _check_authorities(document, path, tls.client_ca, "client_ca")
    if None in certificates:
        return None
    return tuple(name for info in certificates if info is not None for name in info.names)


def _check_pool(document: Document, path: KeyPath, pool: PoolSection, checks: KeyChecks) -> None:
    if pool.scaling is not None:
        _check_authorities(document, (*path, "scaling", "driver"), pool.scaling.driver.ca)
    _check_server_tls(document, (*path, "tls"), pool.tls, checks)
    if pool.health is not None:
        _check_server_tls(document, (*path, "health", "tls"), pool.health.tls, checks)


def _check_server_tls(
    document: Document, path: KeyPath, tls: ServerTls | None, checks: KeyChecks
) -> None:
    if tls is None:
        return
    if tls.pair is not None:
        _check_pair(document, path, tls.pair, Purpose.CLIENT, checks)
    _check_authorities(document, path, tls.ca)


def _check_authorities(document: Document, path: KeyPath, ca: str | None, key: str = "ca") -> None:
    if ca:
        try:
            defect = read_authorities(ca).defect
        except TlsError as error:
            document.add_at((*path, key), str(error), error.remedy)
        else:
            if defect is not None:
                document.tolerate((*path, key), str(defect), defect.remedy)


def _check_pair(
    document: Document, path: KeyPath, pair: KeyPair, purpose: Purpose, checks: KeyChecks
) -> CertificateInfo | None:
    try:
        material = read_pair(pair)
    except TlsError as error:
        document.add_at((*path, error.part), str(error), error.remedy)
        return None
    if checks.now is not None:
        if expiry := expired(material.facts, checks.now):
            document.add_at((*path, expiry.part), f"{pair.certificate} {expiry}", expiry.remedy)
        _check_purpose(document, (*path, "certificate"), pair.certificate, material, purpose)
    return material.facts


def _check_purpose(
    document: Document, path: KeyPath, file: str, material: CertifiedKey, purpose: Purpose
) -> None:
    """Only commands check this. A node reports it as it does the expiry: while the file is in use."""
    if error := unsuitable(material, [purpose]):
        document.tolerate(path, f"{file} {error}", error.remedy)
