"""Reports as nodes write them to the shared store, and helpers that validate them."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import astuple
from typing import Any

from gslb.common.json_documents import to_json
from gslb.control.availability.sums import Estimate, HourSums
from gslb.control.domains.progress import DomainProgress
from gslb.control.traffic.history.models import (
    HistoryReply,
    HistoryRequest,
    ServerSample,
    ServerSeries,
)
from gslb.control.traffic.server_table import ServerRow
from gslb.edge.dns.updates.records import DynamicRecord
from gslb.model import Registration

Path = tuple[str | int, ...]


def nested(depth: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(depth):
        value = [value]
    return value


HOSTILE_VALUES = {
    "null": None,
    "true": True,
    "zero": 0,
    "one": 1,
    "negative": -1,
    "the smallest float": 5e-324,
    "a huge float": 1e300,
    "infinity": math.inf,  # what json.loads makes of 1e400
    "NaN": math.nan,
    "the latest valid time": 10**13,
    "the greatest exact integer": 2**53 - 1,
    "a huge integer": 10**400,
    "an empty string": "",
    "a lone surrogate": "a\ud800",
    "control characters": "\x1b[2J\0\n{0}%s",
    "a long string": "x" * 30_000,
    "an empty list": [],
    "a long list": [0] * 10_000,
    "deep nesting": nested(3000),
    "an empty object": {},
    "an object": {"a\ud800": {"": None}},
}


def full_payload(region: str, regions: Sequence[str], unix_s: float) -> dict[str, Any]:
    """The payload of a region node with every field, and one entry in each list."""
    now_ms = int(unix_s * 1000)
    stamp = [now_ms, 0, f"{region}/a"]
    service = "www.example.com"
    sums = to_json(HourSums(0.0, 600.0, {service: (90, 3)}, (9,) * 60, (0,) * 60))
    page_request = {"edge": "edge-1", "from_s": 0, "to_s": 3600, "skip": 0}
    domain, position = ["shop.customer.example", service, stamp], ["0a", 1]
    domain_page = {"after": 0, "until": position, "rows": [[*domain, 1.0, False, 1, False]]}
    progress_page = domain_page | {"rows": [[*domain, stamp, to_json(DomainProgress("no CNAME"))]]}
    log_state = {"lineage": [position], "digest": "0a", "positions": {"edge-1": position}}
    log_state |= {"is_behind": False, "request": ["edge-1", position]}
    chain = {"name": domain[0], "version": 1, "source": "abcdefgh", "chain": "PEM"}
    deliveries = [{"public": chain, "keys": {"edge-1": "AAAA"}}]
    key_reply = {"public_key": "AAAA", "answered": {"edge-1": 1}, "deliveries": deliveries}
    server = ServerRow(
        "web",
        "web-1",
        "10.0.0.1:80",
        "up",
        "status 200",
        0.5,
        60.0,
        1,
        3,
        9.0,
        0.0,
        0.0,
        0.02,
        0.05,
    )
    request = HistoryRequest(unix_s - 3600, unix_s, regions[0], "web", "web-1")
    sample = ServerSample(unix_s - 60, "up", 100, 2, 99, 0.02, 3, 0.5, 0.25, 0.4)
    reply = HistoryReply(request, (ServerSeries("web", "web-1", (sample,)),), 1, "the disk is full")
    record = DynamicRecord(
        "example.com", "x.example.com.", 16, "AXg=", 60, now_ms, False, 1, 1, tuple(stamp)
    ).row
    settings = 2, 10, "/up", 500, "http", "ACTIVE"
    registration = Registration("web", "m1", "10.0.0.9", 80, *settings, unix_s, unix_s, 1)
    addresses = {"ipv4": ["192.0.2.1"], "ipv6": ["2001:db8::1"], "ttl_s": 60, "lost": 0}
    return {
        "region": region,
        "state": "up",
        "healthy": 1.0,
        "has_servers": False,
        "pools": [[service, "web", 0.3, 0.9, 1.0, "errors", 0.3, True, True]],
        "served_per_s": 45.0,
        "primary_views": {
            "database": {
                "servers": ["10.0.1.1:5432", "10.0.2.1:5432"],
                "primaries": ["10.0.1.1:5432"],
                "silent": ["10.0.2.1:5432"],
                "period_s": 3.0,
            }
        },
        "slot_usage": {"web": [40, {"web-1": 100}, 3]},
        "regions": {name: "up" for name in regions if name != region},
        "region_failures": {regions[0]: "no connection"},
        "service_checks": {
            "regions": [regions[0]],
            "states": {service: "d"},
            "failures": [[service, regions[0], "status 503"]],
        },
        "kept_claims": {regions[0]: "0a" * 32},
        "key_rings": ["0a1b2c3d"],
        "name_servers": [["ns1.example.com", "192.0.2.53", "UDP", "no answer", "edge-1"]],
        "configuration": {
            "version": "2-0b",
            "confirmed": "1-0a",
            "candidate": {"version": "2-0b", "phase": "ended", "findings": ["more-errors"]},
            "refused": "can't read cookie.key",
            "activating": False,
            "needs_restart": ["log"],
            "keys": ["AAAAAAAA"],
        },
        "summary": {"version": "0.3.0", "configuration": "0a1b2c"},
        "password_files": {"htpasswd": "0a1b2c"},
        "stopped_by": "ada",
        "serving": {
            "is_drained": True,
            "reached": ["web"],
            "unreached": ["api"],
            "failing": ["api"],
            "has_address_moved": True,
        },
        "drained": False,
        "internal_connections": 2,
        "tunnels_left": 3,
        "maintenance": {"www.example.com": [["eu-west", "pool web has no server"]]},
        "pauses": {
            "0123456789abcdef": {
                "state": "resuming",
                "since_ms": now_ms,
                "in_flight": 0,
                "old_workers": 0,
                "waited": 12,
                "unanswered": 11,
                "failed": 1,
                "longest_wait_s": 2.5,
            }
        },
        "drill_totals": {
            "id": "0123456789abcdef",
            "since_ms": now_ms,
            "rows": [
                {
                    "service": "www.example.com",
                    "place": "moved",
                    "requests": [[3, 12]],
                    "symptoms": [
                        {
                            "symptom": "5xx",
                            "requests": [[3, 1]],
                            "region": region,
                            "path": "/",
                            "status": 500,
                        }
                    ],
                    "times": [[40, 12]],
                    "regions": {region: 12},
                    "sessions": 2,
                    "is_write": True,
                    "destinations": [
                        {"region": region, "address": "192.0.2.1", "requests": [[3, 12]]}
                    ],
                }
            ],
        },
        "failovers_in_s": {f"shop.example.com@{region}": 20},
        "knowledge_of_holds": "in_doubt",
        "lost_pools": [["shop.example.com", "web", now_ms, True]],
        "problems": [
            [
                "error_rate",
                f"{region}/web",
                "page",
                int(unix_s) - 3600,
                "4 % of the requests fail",
                {"region": region, "pool": "web"},
                ["all servers answer 500"],
                "recovered",
            ]
        ],
        "notifications": [["ops 0123456789abcdef", "page", unix_s]],
        "silences": [
            {
                "rule": "latency",
                "until_ms": now_ms + 3_600_000,
                "reason": "a load test",
                "author": "ada",
                "stamp": stamp,
            }
        ],
        "overrides": [
            {
                "target": region,
                "kind": "drain",
                "reason": "new disks",
                "author": "ada",
                "stamp": stamp,
                "expires_ms": now_ms + 3_600_000,
                "broke_glass": False,
                "sessions_until_ms": now_ms + 600_000,
                "since_ms": now_ms,
            }
        ],
        "maintenance_overrides": [
            {
                "target": "www.example.com@*",
                "kind": "maintenance",
                "stamp": stamp,
                "expires_ms": now_ms + 1_800_000,
                "excepted": ["10.0.7.0/24"],
            }
        ],
        "overridden_health": {f"{region}/web/web-1": ["down", "status 503"]},
        "stays": [[f"www.{region}.test", "web", "no_better", regions[0], 0.31, int(unix_s) + 40]],
        "throughput": {"total": True, "services": {f"www.{region}.test": True}},
        "traffic": {
            "requests_per_s": 100.0,
            "error_rate": 0.04,
            "times": [20, 900, 100],
            "services": [[f"www.{region}.test", 100.0, 0.04]],
            "failing": [[f"www.{region}.test", 100.0, 0.04, int(unix_s) - 60, [["GB", 0.7]]]],
            "client_errors": [[f"www.{region}.test", 100.0, 0.3, int(unix_s) - 60, []]],
            "slow": [[f"www.{region}.test", 100.0, 0.3, int(unix_s) - 60, []]],
            "forwarded": [[f"api.{region}.test", "slow", 1.0, 100.0, 1.0, {regions[0]: 50.0}, 2.0]],
            "received_per_s": 150.0,
            "forwarded_per_s": {regions[0]: 50.0},
            "servers": [2, 3],
            "failing_open": ["web"],
            "tries_per_s": 110.0,
            "server_error_rate": 0.13,
        },
        "events": [
            {
                "tick_us": 1,
                "at": unix_s,
                "kind": "override",
                "subject": region,
                "state": "drain",
                "text": f"override: drain {region}",
                "author": "ada",
                "details": {"reason": "new disks"},
            }
        ],
        "earlier_events": [],
        "region_addresses": [[regions[0], "192.0.2.1", "down", "Connection refused"]],
        "service_addresses": [[f"{service}@{regions[0]}", "192.0.2.1", "unconfirmed", "timeout"]],
        "server_waits": [{"id": "0" * 16, "target": f"{regions[0]}/web/web-1", "until": "idle"}],
        "wait_progress": {"0" * 16: {"servers": 1, "pending": "web/web-1 is not drained"}},
        "queries_per_s": 12.5,
        "hour_sums": sums,
        "earlier_hour_sums": [sums],
        "sums_inventory": {"until_s": 3600, "days": [[0, 600]]},
        "sums_request": page_request,
        "sums_page": {
            "request": page_request,
            "sums": [[f"{region}/a", sums]],
            "estimates": [to_json(Estimate(region, 600.0, 630.0, {service: 7.5}, 20.0))],
        },
        "clients": [[0x510245, 40]],
        "history_requests": [to_json(request)],
        "history_replies": [to_json(reply)],
        "wanted_tables": [regions[0]],
        "server_table": [1, [list(astuple(server))], {"web": 1}],
        "servers": [[list(astuple(registration)), stamp, False, True]],
        "scaling": {
            "web": {
                "load": [2.0, 30.0],
                "draining": {"m1": True},
                "down": ["m2"],
                "has_local_servers": True,
            }
        },
        "updates": [to_json(record)],
        "updates_snapshot": [to_json(record)],
        "serials": {"example.com": [1, int(unix_s)]},
        "transfers": {
            "states": {region: "down"},
            "addresses": {region: addresses},
            "aliases": {"cdn.example.net": {"addresses": addresses, "is_stale": False}},
            "is_isolated": False,
            "started_s": int(unix_s),
        },
        "certificates": {
            "public_key": "AAAA",
            "versions": {"abcdefgh": 1},
            "leaked": [["abcdefgh", 1]],
        },
        "certificate_deliveries": [
            {
                "public": {
                    "name": "www.example.com",
                    "version": 1,
                    "source": "abcdefgh",
                    "chain": "PEM",
                },
                "keys": {"edge-1": "AAAA"},
            }
        ],
        "http_challenges": [
            ["abcdefgh", "shop.customer.example", service, f"{'t' * 43}.{'k' * 43}"]
        ],
        "answered_challenges": ["abcdefgh"],
        "domain_orders": {
            "ledger": {
                "settings": "abcdefgh",
                "full_at_ms": int(unix_s * 1000),
                "limited_until_s": 0,
                "recent": {"abcdefgh": [0, 1, int(unix_s), 60]},
            },
            "is_stuck": False,
            "ordering": ["abcdefgh"],
            "repeated": {"shop.customer.example": int(unix_s * 1000)},
        },
        "certificate_orders": {
            "settings": "abcdefgh",
            "attempts": {"abcdefgh": [1, 1, int(unix_s), 60]},
            "is_busy": False,
            "is_stuck": False,
        },
        "claims": {"digest": "0a" * 32, "changed_at_s": 1.0, "error": "", "encoded": "AAAA"},
        "domains": log_state | {"news": domain_page},
        "domain_rows": domain_page,
        "domain_progress": log_state | {"news": progress_page},
        "domain_progress_page": progress_page,
        "domain_key_request": {
            "supplier": "edge-1",
            "number": 1,
            "public_key": "AAAA",
            "wanted": [[*domain, 0]],
        },
        "domain_keys": key_reply,
        "domain_key_page": key_reply,
        "step": "AAAA {}",
        "confirmation": "AAAA {}",
        "bundle_request": {"has": ["0a"], "wants": "0b", "supplier": "edge-1"},
        "bundle_texts": ["0a", "AAAA"],
    }


def paths(value: Any) -> Iterator[Path]:
    """The path of `value` itself, and of everything in it."""
    yield ()
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            for rest in paths(value[key]):
                yield key, *rest


def mutated(value: Any, path: Path, replacement: Any) -> Any:
    """A copy of `value` with `replacement` at `path`."""
    if not path:
        return replacement
    copy = value.copy()
    copy[path[0]] = mutated(value[path[0]], path[1:], replacement)
    return copy
