"""The cluster of the soak test: `Hosts` with TLS, HTTP/2, TCP, a forwarding front door, sessions and a rate limit."""

import secrets
import socket
import sys
from pathlib import Path

from tests.lab.chaos.hosts import ADDRESSES, Hosts
from tests.lab.chaos.soak import application
from tests.support.clusters.sandbox import until
from tests.support.config.config_file import ConfigFile
from tests.support.tls.certificates import Authority

REGIONS = ("eu-west", "us-east", "ap-south")
# A leak shows only in a process that lives long. So no fault ends a process of these nodes, or empties their Redis.
SPARED = ("edge-2", "eu-west")
SERVICE = "app.example.org"
TLS_PORT, TCP_PORT = 8443, 8102


class SoakHosts(Hosts):
    """Reloads are confirmed after 3 s, so that the next fault doesn't undo them."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, REGIONS, "clients", workers=2)
        self.nodes = (*self.edges, *self.regions)
        self.authority = Authority(folder / "tls")
        tls = {"certificates": [self.authority.issue(SERVICE).pair]}

        def secure(node: str) -> dict[str, object]:
            return {"address": f"{ADDRESSES[node]}:{TLS_PORT}", "tls": tls, "http2": True}

        key = folder / "cookie.key"
        key.touch(0o600)
        key.write_text(secrets.token_hex(32))
        shared = self.file("gslb")
        shared.add("secrets", {"cookie": {"file": key}})
        shared.add("reload", {"canary": "3s"})
        shared.add(f"services/{SERVICE}", {"regions": [*REGIONS], "frontdoor": {"mode": "proxy"}})
        for edge in self.edges:
            shared.append(f"edges/{edge}/frontdoor/listen", secure(edge))
        for region in REGIONS:
            file = self.file(region)
            file.append("balancer/listen", secure(region))
            tcp = {"address": f"{ADDRESSES[region]}:{TCP_PORT}", "tcp": "tcp"}
            file.append("balancer/listen", tcp)
            server = {"host": "127.0.0.1", "port": application.PORT}
            file.add("balancer/pools/tcp", {"servers": [server]})
            file.update("balancer/pools/web", sticky={"by": "header:X-User", "ttl": "1m"})
            file.update(
                "balancer",
                limits={"all": {"rate": "1000/s", "key": "client_ip", "scope": "shared"}},
                routes=[{"match": {}, "pool": "web", "limits": ["all"]}],
            )

    def file(self, name: str) -> ConfigFile:
        return ConfigFile(self.folder / "regions" / f"{name}.yaml")

    def state_directory(self, node: str) -> Path:
        return self.folder / "state" / (node if node in self.edges else f"{node}-a")

    def backend(self, host: str) -> None:
        """Start the application, and wait until it listens."""

        def listens() -> bool:
            with self.on(host), socket.create_connection(("127.0.0.1", application.PORT), 1):
                return True

        self.start(f"backend-{host}", host, sys.executable, "-m", application.__name__)
        until(listens, 30, f"the application of {host}")
