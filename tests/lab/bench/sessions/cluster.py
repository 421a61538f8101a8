"""The shop behind a real cluster: an edge, and two regions, each with a Redis and three servers."""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Self

from gslb.tools.demo.clients import NoAnswer, get, query_dns
from gslb.tools.demo.cluster import ProcessGroup
from tests.lab.bench.sessions.customers import Internet
from tests.support.config_file import ConfigFile
from tests.support.redis_server import RedisServer
from tests.support.sandbox import ROOT, Sandbox, free_port, until

REGIONS = {"eu-west": "127.0.0.2", "us-east": "127.0.0.3"}
SECOND_NODE = "127.0.0.4"
# of customers near each region
SUBNETS = {"eu-west": "141.20.{}.0/24", "us-east": "128.112.{}.0/24"}
# of the admin API, and of the servers
SAMPLE_PORTS = {"eu-west": ("9471", "900"), "us-east": ("9472", "901")}
WAIT_S = 40.0


class ShopCluster:
    """`with ShopCluster(folder) as shop: …`; `box` has the configuration and gslb's commands."""

    def __init__(self, folder: Path, *, http2: bool = False) -> None:
        self.box = Sandbox(folder, ROOT / "tests/lab/bench/sessions/regions")
        self.stores = {name: RedisServer() for name in (*REGIONS, "shop")}
        self._has_redis = True
        self._servers: dict[str, subprocess.Popen[bytes]] = {}
        self._open = contextlib.ExitStack()
        self.new_key("cookie")
        self.port = free_port()  # the same in all regions, so that one can stand in for the other
        self._http2 = http2
        for name, address in REGIONS.items():
            file = self.box.file(f"{name}.yaml")
            file.set("url", f"http://{name}.example.com:{self.port}")
            file.set("balancer/listen", [self._listener(f"{address}:{self.port}")])
        front_door = self._listener(f"127.0.0.1:{self.box.ports['8080']}")
        self.box.file("gslb.yaml").set("edge/frontdoor/listen", [front_door])
        self.internet = Internet(self.box.dns, self.box.ports["8080"], self.port, http2=http2)

    def _listener(self, address: str) -> str | dict[str, object]:
        return {"address": address, "http2": True} if self._http2 else address

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            stack.callback(self.internet.http.close)
            for store in self.stores.values():
                stack.enter_context(store)
            self.nodes = self.box.cluster(*(self.stores[name].url for name in REGIONS))
            stack.callback(self._stop)
            for region in REGIONS:
                self.start_servers(region)
            self.nodes.start("edge-1", *REGIONS)
            self.settle()
            self._open = stack.pop_all()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None:
            for name in self.nodes.members:
                sys.stderr.write(f"--- {name}\n{self.nodes.log_tail(name, 40)}\n")
        self._open.close()

    def _stop(self) -> None:
        for server in self._servers.values():
            server.kill()
            server.wait()
        self.nodes.stop()

    # Configuration

    def new_key(self, name: str) -> None:
        (self.box.config / f"{name}.key").write_text(secrets.token_hex(32))

    def gslb(self, *args: str, node: str = "") -> None:
        """Runs a command of gslb, which must succeed; `node`: the one with this sample admin port."""
        done = self.box.gslb(
            *args, *(("--node", f"http://127.0.0.1:{self.box.ports[node]}") if node else ())
        )
        assert done.returncode == 0, f"gslb {' '.join(args)}: {done.stderr or done.stdout}"

    # Servers of the shop

    def start_server(self, region: str, number: int) -> int:
        """Returns its port. It remembers nothing of an earlier life."""
        sample = f"{SAMPLE_PORTS[region][1]}{number}"
        port = self.box.ports[sample] = self.box.ports.get(sample) or free_port()
        name = f"{region}/{number}"
        store = str(self.stores["shop"].port)
        self._servers[name] = subprocess.Popen(
            [sys.executable, "-m", "tests.lab.bench.sessions.shop", name, str(port), store],
            cwd=ROOT,
        )
        return port

    def start_servers(self, region: str) -> None:
        """All three, which listen afterwards."""
        ports = [self.start_server(region, number) for number in (1, 2, 3)]
        until(
            lambda: all(get(f"http://127.0.0.1:{port}/health").status == 200 for port in ports),
            WAIT_S,
            "the shop",
        )

    def kill_server(self, region: str, number: int) -> None:
        server = self._servers.pop(f"{region}/{number}")
        server.kill()
        server.wait()

    # Regions

    def lose(self, region: str) -> None:
        """Kills all that is in a region."""
        self.nodes.kill(region)
        for number in range(1, 4):
            self.kill_server(region, number)
        self.stores[region].stop()

    def bring_back(self, region: str) -> None:
        if self._has_redis:
            self.stores[region].start()
        self.start_servers(region)
        self.nodes.start(region)

    @contextlib.contextmanager
    def without_redis(self) -> Iterator[None]:
        """Stops the Redis servers that gslb uses."""
        self._has_redis = False
        for region in REGIONS:
            self.stores[region].stop()
        yield
        self._has_redis = True
        for region in REGIONS:
            self.stores[region].start()

    def settle(self) -> None:
        """Waits until each region serves all its customers."""
        until(
            lambda: all(map(self.serves, REGIONS)), WAIT_S, "both regions serve all their customers"
        )

    def serves(self, region: str) -> bool:
        """Whether all customers who are near a region are sent there, and are served."""
        with contextlib.suppress(NoAnswer):
            page = get(
                f"http://{REGIONS[region]}:{self.port}/cookie/memory/account",
                host="www.example.com",
            )
            region_status = self.box.status()["regions"][region]
            takes_all = (
                region_status["state"] == "up" and "of its clients" not in region_status["reason"]
            )
            return page.status == 401 and takes_all and self.region_near(region) == region
        return False

    def visit(self, region: str) -> None:
        """Somebody without a session comes to a region, in the same way as the customers."""
        with contextlib.suppress(OSError):  # no customer's failure
            self.internet.http.get(
                (REGIONS[region], self.port), "www.example.com", "/cookie/memory/account", {}
            )

    def region_near(self, region: str) -> str:
        """The region that DNS answers to customers who are near `region`."""
        addresses, _, _ = query_dns(self.box.dns, "www.example.com", "A", SUBNETS[region].format(0))
        return next(name for name, address in REGIONS.items() if address == addresses[0])

    @contextlib.contextmanager
    def second_node(self, region: str) -> Iterator[None]:
        """A second node of a region; its clients come to both."""
        shutil.copytree(self.box.config, self.box.folder / "second")
        file = self.box.folder / f"second/{region}.yaml"
        address = f"{SECOND_NODE}:{self.port}"
        ConfigFile(file).update(
            "balancer", listen=[self._listener(address)], admin=f"127.0.0.1:{free_port()}"
        )
        command = [
            "gslb",
            "region",
            "--name",
            region,
            "--node-id",
            "second",
            "--config",
            str(file.parent),
            "--state-directory",
            str(self.box.folder / "run/state"),
        ]
        for url in self.nodes.redis:
            command += ["--redis", url]
        self.nodes.members["second"] = ProcessGroup("second", [sys.executable, "-m", *command])
        self.nodes.start("second")
        path = f"http://{SECOND_NODE}:{self.port}/cookie/memory/account"
        try:
            until(
                lambda: get(path, host="www.example.com").status == 401, WAIT_S, "the second node"
            )
            self.internet.second = REGIONS[region], SECOND_NODE
            yield
        finally:
            self.internet.second = "", ""
            self.nodes.kill("second")
            del self.nodes.members["second"]
            shutil.rmtree(file.parent)

    def late_lookups(self) -> int:
        """How many sessions by a key Redis has not named within 20 ms, so that the algorithm chose a server."""
        total = 0
        for admin, _ in SAMPLE_PORTS.values():
            for result in ("late", "skipped"):
                with contextlib.suppress(NoAnswer, StopIteration):
                    total += int(
                        self.box.metric(f'gslb_session_lookups_total{{result="{result}"}}', admin)
                    )
        return total

    def workers(self, region: str) -> dict[int, int]:
        """The ids of the processes of a region's workers, by index."""
        processes = self.box.status(SAMPLE_PORTS[region][0])["processes"]
        return {
            process["index"]: process["pid"]
            for process in processes
            if process["role"] == "worker" and process["ready"]
        }

    def kill_workers(self, region: str) -> None:
        """Kills one worker after the other; each is replaced before the next one."""
        for index, pid in self.workers(region).items():
            os.kill(pid, signal.SIGKILL)
            until(
                lambda index=index, pid=pid: self.workers(region).get(index, pid) != pid,
                WAIT_S,
                "a new worker",
            )
