"""The names, ports and keys that the rows of one process use, one after another."""

import base64
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import bcrypt

from tests.support.clusters.sandbox import free_port
from tests.support.tls.certificates import Authority

EDGE = "edge-1"
REGIONS = ("eu", "us")
ADDRESSES = {"eu": "127.0.0.11", "us": "127.0.0.12", EDGE: "127.0.0.13"}  # of all nodes

# Services. WWW has most routes, and FLAKY is the only one whose requests fail for many clients.
WWW = "www.example.com"
API = "api.example.com"
FLAKY = "flaky.example.com"
APPS = "*.apps.example.com"  # with the setting `wildcards`
ALIAS = "www.example.net"  # is in the `aliases` of WWW
# Hosts that are no service.
TWIN = "shop.example.org"  # has the same routes as WWW
WIKI = "wiki.example.org"  # has its own route and pool
BLOG = "blog.example.org"  # the same, and its pool is down in eu
LOCAL = "local.example.org"  # only in eu, for promises that depend on the state of one node
UNKNOWN = "unknown.example.org"

TSIG_SECRET = base64.b64encode(b"k" * 32).decode()
LOGIN = b"ada:correct-horse"
ERROR_PAGE = b"<p>Sorry"


class ServerId(NamedTuple):
    region: str
    pool: str
    name: str  # nothing listens for a server that is called "dead", and at first for "late"


class Site:
    """`ports` has a port for any key, and `servers` all those that a configuration has named."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.ports = defaultdict[object, int](free_port)
        self.servers: set[ServerId] = set()

        self.authority = Authority(folder / "keys")
        hosts = (WWW, API, FLAKY, ALIAS, APPS, "*.example.org")
        parents = ("example.com", API, FLAKY)
        regions = [f"{region}.{parent}" for region in REGIONS for parent in parents]
        regions += ADDRESSES.values()
        self.of_hosts = self.authority.issue(*hosts)
        self.of_regions = self.authority.issue(*regions)
        self.of_all = self.authority.issue(*hosts, *regions, "localhost", "127.0.0.1")

        for name, text in {"cookie": "c" * 64, "tsig": TSIG_SECRET}.items():
            (folder / f"{name}.key").touch(0o600)
            (folder / f"{name}.key").write_text(text)
        user, password = LOGIN.split(b":")
        (folder / "htpasswd").touch(0o600)
        (folder / "htpasswd").write_bytes(user + b":" + bcrypt.hashpw(password, bcrypt.gensalt(4)))

    def address(self, node: str, purpose: str) -> str:
        return f"{ADDRESSES[node]}:{self.ports[purpose]}"

    def socket_path(self, *names: str) -> str:
        return str(self.folder / f"{'-'.join(names)}.sock")
