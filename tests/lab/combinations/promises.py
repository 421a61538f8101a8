"""Checks what each feature promises, in one region with the settings of a combination.

Each promise gets its own route and pools beside those of the combination. It is checked before and after a reload or a
restart in place. Requests use new connections, so that they reach all workers.
"""

from __future__ import annotations

import json
import subprocess
from collections import Counter
from typing import Any

from gslb.tools.demo.clients import get
from gslb.tools.demo.cluster import Cluster
from tests.lab.combinations.curl import curl_command, options_for
from tests.lab.combinations.settings import LIMITS, REGIONS, REQUESTS, WWW, Files
from tests.support.sandbox import Sandbox, settled_status, until

ADDRESS = REGIONS["eu"]
READY_S = 20.0
USERS = 6
LOGINS = 5
PICTURES = 100


class Promises:
    """The region `eu` of one combination, and its clients."""

    def __init__(self, files: Files, box: Sandbox) -> None:
        self._files = files
        self._site = files.site
        self._chosen = files.chosen
        self._box = box
        self._admin = f"http://{ADDRESS}:{self._site.ports['admin']}"
        self._listener = next(
            listener
            for listener in files.direct_listeners("eu")
            if "redirect_to_https" not in listener
        )
        self._staff_listener = {
            "address": f"{ADDRESS}:{self._site.ports['staff']}",
            "tls": self._site.tls([self._site.of_all], client_ca=str(self._site.authority.file)),
        }

    # The configuration

    def write(self, canary_weight: int = 1) -> None:
        region = self._files.region("eu")
        balancer = region["balancer"]
        balancer["listen"].append(self._staff_listener)
        balancer["pools"] |= self._pools()

        scope = LIMITS[self._chosen["limit for all"]].get("scope", "local")
        balancer["limits"] = balancer.get("limits", {}) | {
            "page": {"rate": "100/s", "burst": 200, "key": "client_ip", "scope": scope},
            "login": {"rate": "1/h", "burst": LOGINS, "scope": scope, "exempt": ["192.0.2.0/24"]},
        }

        split = {"pools": {"stable": 3, "canary": canary_weight}}
        routes = {
            "session": split if "cookie" in self._chosen["sticky"] else {"pool": "stable"},
            "picture": {"pool": "stable", "limits": ["page"]},
            "login": {"pool": "stable", "limits": ["login"]},
            "internal": {"pool": "stable", "allow": ["192.0.2.0/24"]},
            "staff": {"pool": "stable", "client_certificate": "required"},
            "retried": {"pool": "retried"},
            "guarded": {"pool": "guarded"},
            "checked": {"pool": "checked"},
        }
        if self._chosen["secrets.cookie"] == "no":  # `allow` needs it
            routes["internal"] = {"respond": {"status": 403}}
        own = [{"match": {"path": f"/{name}/*"}, **route} for name, route in routes.items()]
        others = balancer["routes"] or [{"pool": "web"}]
        balancer["routes"] = [{"client_certificate": "optional"} | route for route in own + others]
        (self._box.config / "eu.yaml").write_text(json.dumps(region, indent=1))

    def _pools(self) -> dict[str, dict[str, Any]]:
        def pool(*servers: str, **options: object) -> dict[str, Any]:
            return self._files.pool(ADDRESS, servers) | options

        return {
            "stable": pool("a", "b"),
            "canary": pool("c"),
            "retried": pool("a", "b", "failing", health="none", retries={"on": [503]}),
            "guarded": pool("a", "b", breaker={"failures": 3}),
            "checked": {
                "servers": [
                    {"id": name, "host": ADDRESS, "port": self._site.ports[name]}
                    for name in ("a", "failing")
                ],
                "health": {"type": "http", "timeout": "5s", "interval": "2s"},
            },
        }

    # The promises

    def check(self, cluster: Cluster) -> None:
        """Raises AssertionError with the first promise that is broken."""
        until(self._is_ready, READY_S, "the workers, and the first health checks")
        # The API shows the result of a check up to a tick before it applies.
        until(lambda: "checked/failing is down" in cluster.log_tail("eu", 100), READY_S, "down")
        settled_status(self._admin)
        self._check_requests()
        servers = self._servers_of_users()
        logins = self._statuses("/login/", 3)

        self._change()

        self._check_requests()
        logins += self._statuses("/login/", 9)
        assert logins == {200: LOGINS, 429: 12 - LOGINS}, f"a burst of {LOGINS} admits {logins}"
        if self._chosen["sticky"] != "none":
            for before, after in zip(servers, self._servers_of_users(), strict=True):
                assert len(before | after) == 1, f"a user was on {before}, and then on {after}"

    def _check_requests(self) -> None:
        self._expect("a server that is down gets no request", "/checked/", 12, 200)

        # The other kinds of limits refuse that many requests at once, as they should.
        is_bounded = self._chosen["limit for all"] == "concurrency"
        at_once = ["--parallel", "--parallel-max", str(4 if is_bounded else PICTURES)]
        self._expect("a page within the burst loads", "/picture/", PICTURES, 200, *at_once)
        if self._chosen["request"] == "GET":
            self._expect("retries hide a failing server", "/retried/", PICTURES, 200, *at_once)

        self._expect("a failing URL closes no pool", "/guarded/500", 20, 500)
        self._expect("a failing URL closes no pool", "/guarded/", 8, 200)

        self._expect("`allow` keeps others out", "/internal/", 8, 403)
        status = 200 if "client_ca" in self._listener.get("tls", {}) else 403
        self._expect("only a verified certificate counts", "/staff/", 8, status)
        [(status, _)] = self._send(self._staff_listener, "/staff/", 1)
        assert status == 200, f"a verified certificate gets {status}"

    def _servers_of_users(self) -> list[set[str]]:
        servers = []
        for user in range(USERS):
            jar = str(self._box.folder / f"cookies-{user}")
            responses = self._send(self._listener, "/session/", 4, "-b", jar, "-c", jar)
            assert {status for status, _ in responses} == {200}, responses
            servers.append({server for _, server in responses})
        return servers

    # The node

    def _is_ready(self) -> bool:
        servers = get(f"{self._admin}/v1/servers").json()["servers"]
        down = {server["pool"] for server in servers if server["state"] != "up"}
        processes = settled_status(self._admin)["processes"]
        return down == {"checked"} and all(process["ready"] for process in processes)

    def _change(self) -> None:
        """Shift the weights of the split. A node without workers can't restart in place."""
        self.write(canary_weight=9)
        command = "reload" if self._chosen["workers"] == "0" else self._chosen["change"]
        done = self._box.gslb(command, "--node", self._admin)
        assert done.returncode == 0, done.stdout + done.stderr
        settled_status(self._admin)

    # Clients

    def _expect(self, promise: str, path: str, count: int, status: int, *options: str) -> None:
        statuses = self._statuses(path, count, *options)
        assert statuses == {status: count}, f"{promise}: {dict(statuses)}"

    def _statuses(self, path: str, count: int, *options: str) -> Counter[int]:
        return Counter(status for status, _ in self._send(self._listener, path, count, *options))

    def _send(
        self, listener: dict[str, Any], path: str, count: int, *options: str
    ) -> list[tuple[int, str]]:
        """Return the status and the server of each request."""
        origin = f"{'https' if 'tls' in listener else 'http'}://{WWW}"
        # curl 7.88 can't reuse a connection with h2c.
        if "--parallel" in options and self._chosen["listener"] != "h2c":
            urls = f"{origin}{path}?[1-{count}]"
        else:
            # All ports lead to the listener, but curl opens a connection for each.
            urls = f"{origin}:[1-{count}]{path}"
        # curl 7.88 drops an HTTP/2 response that comes before the end of its upload, also from nginx.
        is_refused_early = listener.get("http2") and path in {"/login/", "/internal/", "/staff/"}
        command = [
            *curl_command(self._site),
            *options_for(listener),
            *REQUESTS["GET" if is_refused_early else self._chosen["request"]],
            *("-o", "/dev/null", "-w", "%{http_code},%header{x-server}\n"),
            *options,
        ]
        done = subprocess.run([*command, urls], capture_output=True, text=True, check=False)
        # The exit code is only that of the last request.
        assert not done.stderr, f"{path}: {done.stderr[-300:]}"
        rows = [line.split(",") for line in done.stdout.splitlines()]
        return [(int(status), server) for status, server in rows]
