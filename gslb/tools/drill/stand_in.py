"""Builds the configuration of a local drill: a cluster on loopback that steers like the real one.

A local drill must contact nothing real. So its configuration starts empty, and only the settings
that are listed here are copied. None of them may name a peer, a program or a file to write.
"""

import ipaddress
import json
import secrets
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from gslb.admin.access_file import new_admin_certificate
from gslb.common.json_documents import JsonObject
from gslb.config.files.documents import complete_documents
from gslb.config.files.texts import MAIN_FILE, ConfigTexts
from gslb.config.schema.config import Config
from gslb.model import host_of
from gslb.tools.demo.ports import free_port

TIMING = ("interval", "timeout", "rise", "fall", "rise_max")
PROBE = (*TIMING, "grace_period")
# Policies are copied with their options: they are core, and so can't do any I/O.
SERVICE = (
    "regions",
    "steering",
    "by_location",
    "spillover",
    "overflow",
    "failback",
    "failover_delay",
    "ttl",
)
REGION = ("region", "location", "capacity", "failback")
BALANCER = ("region_failover",)
POOL = ("panic_threshold", "panic", "restart_timeout")
RETRIES = ("attempts", "on", "budget", "per_try")
FRONT_DOOR = ("mode",)

SERVERS_MAX = 8  # in a region
LOOPBACK = "127.0.0.1"
# The regions get the following addresses, by which clients tell them apart in DNS answers.
NAME_SERVER = ipaddress.ip_address("127.53.0.1")
CERTIFICATE = "drill.pem"


@dataclass(frozen=True, slots=True)
class RegionPorts:
    """The port of a region's balancer, and those of the hops in front of it."""

    balancer: int
    probes: int
    clients: int


class StandIn:
    """The stand-in for the valid configuration `config`, which was loaded from `texts`."""

    def __init__(self, config: Config, texts: ConfigTexts) -> None:
        self._config = config
        self._texts = texts
        self._addresses = {
            name: str(NAME_SERVER + number) for number, name in enumerate(config.regions, 1)
        }
        self.has_store = bool(config.state.redis)
        self.ports = {
            name: RegionPorts(free_port(), free_port(), free_port()) for name in config.regions
        }

    def write(self, directory: Path, *, with_spillover: bool = True) -> None:
        """Create a configuration directory, with a new certificate and a new secret.

        Without `with_spillover`, all services have `spillover: off`.
        """
        directory.mkdir(mode=0o700)
        pair = new_admin_certificate(self._addresses.values())
        (directory / CERTIFICATE).write_text(pair.certificate)
        (directory / "drill.key").write_text(pair.key)
        for name in ("cookie.key", "cluster.key"):
            (directory / name).write_text(secrets.token_hex(32))
        main, regions = complete_documents(ConfigTexts(self._texts.directory, self._texts.contents))
        files = {name: self._region(region.tree) for name, region in regions.items()}
        files[MAIN_FILE] = self._cluster(main.tree)
        if not with_spillover:
            for service in files[MAIN_FILE]["services"].values():
                service["spillover"] = "off"
        for name, content in files.items():
            (directory / name).write_text(json.dumps(content, indent=2))

    def _listen(self) -> str:
        return f"{LOOPBACK}:{free_port()}"

    def _cluster(self, real: JsonObject) -> JsonObject:
        config = self._config
        front_door = _only(FRONT_DOOR, real.get("edge", {}).get("frontdoor"))
        if any(edge.frontdoor.listen for edge in (config.edge, *config.edges.values())):
            front_door["listen"] = [self._listen()]
        services = real.get("services", {})
        dns = self._listen()
        # The real cluster may prove a loss by its witnesses, or by the votes of further edges. This
        # one has a single edge, which is always reachable, and so can be its own witness.
        has_proof = config.probe.witnesses or (self.has_store and len(config.edges) > 1)
        return {
            "cluster": "drill",
            "geo": self._geo(real),
            "edge": {
                "workers": 1,
                "dns": {"listen": [dns]},
                "frontdoor": front_door,
                "admin": {"listen": self._listen()},
            },
            "edges": {"edge-1": {"dns": {"public_addresses": [str(NAME_SERVER)]}}},
            "probe": _only(PROBE, real.get("probe"))
            | {"ca": CERTIFICATE, "witnesses": [dns] if has_proof and config.zones else []},
            "secrets": {"cookie": {"file": "cookie.key"}, "cluster": {"file": "cluster.key"}},
            "zones": {
                zone: {"nameservers": {"drill-ns": [str(NAME_SERVER)]}} for zone in config.zones
            },
            "services": {name: _service(name, service) for name, service in services.items()},
        }

    def _geo(self, real: JsonObject) -> JsonObject:
        """Keep the databases that this host has. The default is the bundled one."""
        geo = _only(["corrections"], real.get("geo"))
        for key in ("database", "asn_database"):
            path = getattr(self._config.geo, key)
            if path is None or Path(path).is_file():
                geo[key] = path
        return geo

    def _region(self, real: JsonObject) -> JsonObject:
        region = self._config.regions[real["region"]]
        address = self._addresses[region.region]
        ports = self.ports[region.region]
        if region.balancer is None:
            return _only(REGION, real) | {
                "url": f"http://{address}:{ports.probes}",
                "targets": [address],
                "check": _check(real.get("check", {"type": "http"})),
            }

        scheme = region.url.partition(":")[0]
        listener: JsonObject = {"address": f"{LOOPBACK}:{ports.balancer}"}
        if scheme == "https":
            listener["tls"] = {"certificates": [{"certificate": CERTIFICATE, "key": "drill.key"}]}
        # The last route usually takes all remaining requests, so its pool stands for the region.
        pools = real["balancer"]["pools"]
        routed = [route.pool for route in region.balancer.routes if route.pool]
        pool = routed[-1] if routed else next(iter(pools))
        balancer = _only(BALANCER, real["balancer"]) | {
            "workers": 1,
            "listen": [listener],
            "admin": self._listen(),
            "pools": {pool: self._pool(pools[pool])},
        }
        return _only(REGION, real) | {
            "url": f"{scheme}://{address}:{ports.probes}",
            "addresses": [address],
            "balancer": balancer,
        }

    def _pool(self, real: JsonObject) -> JsonObject:
        count = min(len(real.get("servers", ())) or 1, SERVERS_MAX)
        health = real.get("health")
        return _only(POOL, real) | {
            "servers": [{"host": LOOPBACK, "port": free_port()} for _ in range(count)],
            "health": "none" if health == "none" else _check(health),
            "retries": _only(RETRIES, real.get("retries")),
        }


def _service(name: str, real: JsonObject) -> JsonObject:
    service = _only(SERVICE, real) | {"frontdoor": _only(FRONT_DOOR, real.get("frontdoor"))}
    if real.get("check"):
        service["check"] = _check(real["check"]) | {"host": host_of(name), "verify": False}
    return service


def _check(real: JsonObject | None) -> JsonObject:
    """Return a check of the sample servers, with the timing of a real check."""
    return _only(TIMING, real) | {"type": "http", "path": "/health"}


def _only(keys: Iterable[str], section: Mapping[str, Any] | None) -> JsonObject:
    return {key: section[key] for key in keys if section and key in section}
