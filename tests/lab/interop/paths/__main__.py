"""Looks for a path that passes the access rules, although a real server reads it as a restricted one.

Run it with `make -C tests/lab paths`. It misspells restricted paths at random, and asks gslb's routes, access rules and
rewrites what they would forward. Each server then answers with the path that it has seen. Add what it finds to
tests/unit/balancer/routing/test_access.py.
"""

import argparse
import contextlib
import http.client
import os
import random
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.rewrite import TargetRewrite
from gslb.balancer.routing.router import Router
from gslb.cli.options import exit_on_signals
from gslb.errors import HttpError
from gslb.http.request import Request
from gslb.http.request_head import is_target
from gslb.model import AccessPolicy, AccessRule, Balancer, NetworkSet, Rewrite, Route
from tests.lab.interop.apps.application import DEBIAN_PYTHON
from tests.support.clusters.default_cluster import program, wait_for_port
from tests.support.clusters.sandbox import free_port
from tests.support.proxy.reference_proxies import nginx_at

HERE = Path(__file__).parent
HOST = "127.0.0.1"
INTERNAL = AccessPolicy(AccessRule(NetworkSet.of(["10.0.0.0/8"])))
TOMCAT = "/usr/share/java/tomcat10-embed-core.jar"

# These are inserted into a path, or replace one of its slashes.
_PIECES = r"""/ // \ . .. /. /./ /.. /../ /x /x/.. //x /\x //u@x:1 ; ;x ;x=/ ..; /..;/ /;/ .json .css : @ * %2f %2F %5c
    %2e %2e%2e %3b %3f %23 %20 %09 %0a %0d %25 %252f %252e%252e %c0%af %c2%a0 %ef%bc%8f /open /open/.."""
PIECES = _PIECES.split()


class Site(NamedTuple):
    """Routes, paths to misspell, and a pattern for what a server must not see from a stranger."""

    routes: tuple[Route, ...]
    paths: tuple[str, ...]
    forbidden: str


def restricted(path: str = "", **settings) -> Route:
    return Route("web", path=path, access=INTERNAL, **settings)


# Rails would ignore any suffix, but `/admin.css` is open on purpose. None of these servers takes it for `/admin`.
SUFFIX = r"(?![^/]*\.css\Z)(\.[^/]*)?/?"
STRIP = Rewrite(prefix="/")
SITES = {
    "paths": Site(
        (restricted("/admin"), restricted("/admin/*"), restricted("/api/keys"), Route("web")),
        ("/admin", "/admin/users", "/api/keys"),
        rf"/admin/.*|/(admin|api/keys){SUFFIX}",
    ),
    "patterns": Site(
        (restricted("/users/*/keys"), restricted(pattern="^/v[0-9]+/admin$"), Route("web")),
        ("/users/a/keys", "/v1/admin"),
        rf"/(users/[^/]+/keys|v\d+/admin){SUFFIX}",
    ),
    "files": Site(
        (restricted(pattern=r".*/\.(git|svn)/.*"), restricted("/**.php"), Route("web")),
        ("/a/.git/config", "/.svn/a", "/a/b.php"),
        r".*/\.(git|svn)/.*|.*\.php",
    ),
    "closed": Site(
        (Route("web", path="/open/*"), Route("web", path="/**.css"), restricted()),
        ("/admin", "/open/a", "/admin/a.css"),
        # Many servers don't tell `/open` from `/open/`, which must stay open.
        r"(?!/open(/|\Z)|.*\.css\Z).*",
    ),
    "rewrite": Site(
        (
            restricted("/app/admin/*", rewrite=Rewrite(prefix="/admin/")),
            Route("web", path="/app/*", rewrite=STRIP),
            Route("web", path="/static*", rewrite=Rewrite(prefix="/files/")),
        ),
        ("/app/admin/users", "/static/admin/users"),
        r"/admin/.*",
    ),
    "normalize": Site(
        (restricted("/admin/*"), Route("web", rewrite=Rewrite(normalize=True))),
        ("/admin/users",),
        r"/admin/.*",
    ),
}


def misspelled(path: str, rng: random.Random) -> str:
    for _ in range(rng.randint(1, 4)):
        boundaries = [match.start() for match in re.finditer(r"/|(?<=/)|\Z", path)]
        at = rng.choice(boundaries) if rng.random() < 0.8 else rng.randrange(len(path))
        before, character, after = path[:at], path[at : at + 1], path[at + 1 :]
        piece = rng.choice(PIECES)
        escaped = "".join(f"%{byte:02x}" for byte in character.encode())
        new = rng.choices((piece + character, piece, escaped, character.upper()), (6, 1, 2, 1))
        path = before + new[0] + after
    return path


def verdicts(site: Site, count: int, rng: random.Random) -> Iterator[tuple[str, str, bool]]:
    """Yields valid paths, each with what gslb would forward, and whether a stranger may send it."""
    router = Router(site.routes, site.routes)
    access = AccessControl(Balancer("eu", site.routes, {}), ())
    for path in sorted({misspelled(rng.choice(site.paths), rng) for _ in range(count)}):
        target = path.encode()
        route = router.find("a", path) if path[0] == "/" and is_target(target) else None
        if route is None:
            continue
        request = Request(b"GET", "a", target, b"", b"")
        refusal = access.refusal(route, request, ip_address("192.0.2.1"), has_certificate=False)
        with contextlib.suppress(HttpError):
            sent = TargetRewrite(route.rewrite, route.path).of(target) if route.rewrite else target
            yield path, sent.decode(), refusal is None


@contextlib.contextmanager
def servers(folder: Path) -> Iterator[dict[str, int]]:
    """Runs the servers, and yields their ports."""
    subprocess.run(["go", "build", "-o", folder / "go", HERE / "server.go"], check=True)
    node = "url", "decoded", "legacy", "express"
    commands = {
        **{f"node {kind}": ["node", HERE / "server.js", kind, "{port}"] for kind in node},
        "go": [folder / "go", "{port}"],
        "tomcat": ["java", "-cp", TOMCAT, HERE / "Server.java", "{port}", folder],
        "flask": [DEBIAN_PYTHON, "-B", "-m", "gunicorn", "--threads=2", f"--bind={HOST}:{{port}}",
                  "tests.lab.interop.paths.flask_site"],
    }  # fmt: skip
    ports = {name: free_port() for name in commands}
    environment = os.environ | {"NODE_PATH": "/usr/share/nodejs"}
    with contextlib.ExitStack() as stack:
        for name, command in commands.items():
            words = [str(word).replace("{port}", str(ports[name])) for word in command]
            stack.enter_context(program(words, folder / "servers.log", env=environment))
            wait_for_port(HOST, ports[name])

        # With a path in `proxy_pass`, nginx passes on its own reading, which the next server reads again.
        locations = {"nginx": "return 200 $uri;"} | {
            f"nginx, {name}": f"proxy_pass http://{HOST}:{ports[name]}/;"
            for name in ("node url", "tomcat")
        }
        ports |= {name: free_port() for name in locations}
        blocks = "".join(
            f"server {{ listen {HOST}:{ports[name]}; location / {{ {location} }} }}"
            for name, location in locations.items()
        )
        with nginx_at(folder, blocks, HOST, ports["nginx"]):
            yield ports


def path_seen(connection: http.client.HTTPConnection, target: str) -> str | None:
    """Returns None if the server refuses or redirects the request."""
    connection.request("GET", target)
    response = connection.getresponse()
    body = response.read().decode("latin-1")
    return body if response.status == 200 else None


def check(server: str, port: int, cases: dict[str, list[tuple[str, str, bool]]]) -> bool:
    """Prints each bypass and a summary. A server that never sees a restricted path proves nothing, and fails."""
    counts = Counter[str]()
    with contextlib.closing(http.client.HTTPConnection(HOST, port, timeout=30)) as connection:
        for name, site in SITES.items():
            is_forbidden = re.compile(site.forbidden, re.IGNORECASE | re.DOTALL).fullmatch
            for path, sent, passes in cases[name]:
                seen = path_seen(connection, sent)
                if seen is None or not is_forbidden(seen):
                    counts["harmless"] += 1
                elif passes:
                    counts["bypasses"] += 1
                    print(f"    {name}: {path} passes, and {server} sees {seen!r}")
                else:
                    counts["stopped"] += 1
    summary = (f"{counts[kind]:6} {kind}" for kind in ("harmless", "stopped", "bypasses"))
    print(f"{server:16}", *summary, flush=True)
    return counts["stopped"] > 0 and not counts["bypasses"]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=10_000, help="paths for each set of routes")
    options = parser.parse_args()
    rng = random.Random(options.seed)
    cases = {name: list(verdicts(site, options.count, rng)) for name, site in SITES.items()}
    for name, listed in cases.items():
        print(f"{name}: {sum(passes for *_, passes in listed)} of {len(listed)} paths pass")
    with (
        tempfile.TemporaryDirectory(prefix="gslb-paths-") as folder,
        servers(Path(folder)) as ports,
    ):
        passed = [check(server, port, cases) for server, port in ports.items()]
    return int(not all(passed))


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
