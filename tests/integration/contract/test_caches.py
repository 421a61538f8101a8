"""What clients fill is bounded in bytes, not only in entries: the longest values that they can send fit."""

import functools
import importlib
import ipaddress
import pkgutil
import tracemalloc

import pytest

import gslb
from gslb.balancer.algorithms.ip_hash import octets_of
from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.limits.rate import LimitKey
from gslb.balancer.pool import PoolState
from gslb.balancer.proxy.request_meter import network_of
from gslb.balancer.sessions.session import unseal
from gslb.balancer.sessions.stickiness import ENTRIES_MAX, StickTable
from gslb.edge.dns.answers import heads
from gslb.edge.dns.wire import pack_address
from gslb.http.client_address import ADDRESS_CHARS_MAX, client_key, parse_address
from gslb.http.http2.request_layout import write_request
from gslb.http.own_responses import error_response
from gslb.http.request import Request
from gslb.kubernetes.objects import _shared
from gslb.model import Pool, Server, Sticky

CACHE_BYTES_MAX = 32 << 20
HEAD_BYTES = 30_000
SAMPLE = 1_000  # entries that are measured; a full cache has as much for each
# they serve no clients
SMALL = {"gslb.cli", "gslb.tools.init", "gslb.tools.demo", "gslb.tools.drill"}

# `lru_cache` whose keys come from the configuration alone, or are a clock's
CONFIGURED = {
    "gslb.model.keys._fields_of",
    "gslb.model.server_address.is_host_local",  # or from the server registry
    "gslb.common.json_documents._field_names",
    "gslb.common.json_documents.adapter_of",
    "gslb.common.exposition._exported_buckets",
    "gslb.common.exposition._template",
    "gslb.common.linux._libc",
    "gslb.balancer.proxy.identity.removal_of",
    "gslb.balancer.proxy.identity.unverifiable_fields",
    "gslb.common.pattern_examples._automaton",
    "gslb.common.pattern_examples._characters",
    "gslb.common.pattern_examples.example",
    "gslb.config.requests.path_index._shape",
    "gslb.config.schema.match._client_condition",
    "gslb.balancer.proxy.auth.sign_on._line_pattern",
    "gslb.balancer.proxy.auth.sign_on._removal_for",
    "gslb.balancer.proxy.auth.sign_on._setting_of",
    "gslb.common.patterns.count_groups",
    "gslb.common.patterns.wildcard_matcher",
    "gslb.edge.dns.transfers.agreement._is_valid",  # the addresses of configured targets
    "gslb.health.checks.http._parse_ranges",
    "gslb.http.cookies._mention",
    "gslb.http.cookies._pair",
    "gslb.http.cookies._set",
    "gslb.http.request._cookie",
    "gslb.http.request._field",
    "gslb.http.request_head._cached_parser",
    "gslb.steering.hashing.name64",
    "gslb.steering.cables.model_text",
    "gslb.steering.cables._cable_map",
    "gslb.steering.cables._exits",  # or from the GeoIP database
    "gslb.steering.cables._shortest_paths",
    "gslb.steering.geo.cities._cities",
    "gslb.steering.geo.cities._cities_by_name",
    "gslb.steering.geo.cities._countries_by_point",
    "gslb.steering.geo.cities.country_of",
    "gslb.steering.geo.countries._codes",
    "gslb.steering.engine.addresses_of_family",
    "gslb.steering.geo.named_networks._build_table",
    "gslb.steering.geo.centroids._rows",
    "gslb.steering.geo.centroids.table",
    "gslb.common.request_logs.line_format._iso_second",
    "gslb.http.tls.loader._read_authorities_once",
    "gslb.http.tls.loader._read_once",
    "gslb.http.tls.outbound._shared_context",
    "gslb.http.tls.outbound.outbound_files",
    "gslb.config.compile.fingerprints._serializer",
    "gslb.admin.static_files._files",
    "gslb.edge.dns.records.type_number",
    "gslb.edge.dns.dnssec.nsec._encode_bitmap",
    "gslb.edge.dns.dnssec.nsec._decode_bitmap",
    "gslb.model.public_keys.key_tag",
    "gslb.control.dns.claims.admission._claim",
    "gslb.control.dns.dnssec.cache._header_adapter",
    "gslb.http.chunked._one_small_chunk",
    "gslb.control.certificates.acme.models.digest_of",
    "gslb.config.files.bundle.manifest_of",
    "gslb.config.schema.short_forms._value_forms",
    "gslb.edge.dns.master_file._classify_token",
}


def long(number, size=HEAD_BYTES):
    return b"%d" % number + b"a" * (size - len(str(number)))


def ipv6(number):
    return str(
        ipaddress.IPv6Address((0x20011111 << 96) + (number << 64) + 0x1111222233334444)
    ).encode()


def cookies(number):
    for size in (680, HEAD_BYTES):
        assert unseal(long(number, size), b"k" * 32, "web") is None


def layouts(number):
    for count in (330, 350):  # the second is too long for the cache
        write_request([(b"%d" % number, b""), *((b"%02d" % (n % 99), b"") for n in range(count))])


def addresses(number):
    for size in (ADDRESS_CHARS_MAX - 50, HEAD_BYTES):
        parse_address(f"{ipv6(number).decode()}%{'z' * size}")


# The others, with what fills them; each is called with 0, 1, 2 ...
BY_CLIENTS = {
    "gslb.http.http2.request_layout._cached_layout": layouts,
    "gslb.balancer.sessions.session._unsealed": cookies,
    "gslb.kubernetes.objects._shared": lambda n: _shared(
        str(n).rjust(253, "😀")
    ),  # a backend's name
    "gslb.balancer.limits.rate.network": lambda n: LimitKey("client_ip", 64).of(
        request(b"", ipv6(n)), b""
    ),
    "gslb.balancer.algorithms.ip_hash._octets_of_ipv6": lambda n: octets_of(ipv6(n)),
    "gslb.edge.dns.wire.pack_address": lambda n: pack_address(ipv6(n).decode()),
    "gslb.balancer.proxy.request_meter.network_of": lambda n: network_of(ipv6(n)),
    "gslb.http.client_address.client_key": lambda n: client_key(ipv6(n)),
    "gslb.http.client_address._parse_address": addresses,
    "gslb.http.own_responses._body_start": lambda n: error_response(
        400, "bad_request", long(n).decode(), b"id", b"date", close=True, to_head=False
    ),
    "gslb.edge.dns.answers.heads": lambda n: heads(n, n, n, n),
}


def request(field, address=b"192.0.2.1"):
    return Request(b"GET", "a", b"/", b"GET / HTTP/1.1\r\nHost: a\r\n" + field + b"\r\n", address)


def caches():
    """Every `lru_cache` of the modules that serve, by name."""
    caches = {}
    for module in pkgutil.walk_packages(gslb.__path__, "gslb."):
        if module.name.endswith("__main__") or any(
            module.name.startswith(prefix) for prefix in SMALL
        ):
            continue
        for name, value in vars(importlib.import_module(module.name)).items():
            if isinstance(value, functools._lru_cache_wrapper) and value.__module__ == module.name:
                caches[f"{module.name}.{name}"] = value
    return caches


def test_each_cache_has_a_worst_case_here():
    assert caches().keys() == CONFIGURED | BY_CLIENTS.keys()


def held_bytes(fill, count):
    """The memory that is left in use after `fill(0)`, `fill(1)` ..."""
    tracemalloc.start()
    try:
        before, _ = tracemalloc.get_traced_memory()
        for number in range(count):
            fill(number)
        return tracemalloc.get_traced_memory()[0] - before
    finally:
        tracemalloc.stop()


@pytest.mark.slow
@pytest.mark.parametrize("name", BY_CLIENTS)
def test_the_longest_values_fit(name):
    cache = caches()[name]
    cache.cache_clear()
    max_size = cache.cache_parameters()["maxsize"]
    count = min(SAMPLE, max_size)
    assert held_bytes(BY_CLIENTS[name], count) / count * max_size < CACHE_BYTES_MAX
    assert cache.cache_info().currsize == count
    cache.cache_clear()


def test_tables_of_sessions_hold_no_long_keys():
    state = PoolState(Pool("web", (Server("a", "127.0.0.1", 1),), RoundRobin()), {})
    table = StickTable(Sticky(by="header:X-User"))

    def fill(number):
        table.find(request(b"X-User: " + long(number, 250) + b"\r\n"), state, 1)

    assert held_bytes(fill, SAMPLE) / SAMPLE * ENTRIES_MAX < CACHE_BYTES_MAX
    assert table.size == SAMPLE
