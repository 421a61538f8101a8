"""The process of `gslb watcher`: it reads a Kubernetes cluster, and publishes its claims."""

import asyncio
import contextlib
import logging
import os
import signal
import socket
from itertools import chain
from pathlib import Path
from typing import Any

from aiohttp import web

from gslb.admin.server import AdminServer
from gslb.common import logs, node_signals
from gslb.common.tasks import keep_running
from gslb.config.files.texts import volume_version
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.control.dns.claims.cluster_objects import EndpointCounter, claims_of
from gslb.control.dns.claims.listeners import AttachedSources, attach_routes
from gslb.control.dns.claims.publisher import ClaimPublisher
from gslb.errors import GslbError, NodeError, UnknownName
from gslb.kubernetes.client import KubernetesClient
from gslb.kubernetes.cluster_reflector import ClusterReflector
from gslb.kubernetes.gateways import GATEWAYS
from gslb.kubernetes.objects import ENDPOINT_SLICES, HOST_SOURCES, GatewayRoute
from gslb.kubernetes.reflector import NOT_LISTED
from gslb.model.types import CLUSTER_KEY_VARIABLE
from gslb.runtime.context import CommandLineSettings

PUBLISH_INTERVAL_S = 0.5  # changes within this time are published together
CONFIG_POLL_S = 1.0

log = logging.getLogger("gslb.kubernetes")


class ClusterWatcher:
    """Publishes the claims of a cluster while all kinds of objects are current, else the reason."""

    def __init__(self, client: KubernetesClient, publisher: ClaimPublisher) -> None:
        self._client = client
        self._publisher = publisher
        self._changed = asyncio.Event()
        self._sources = [ClusterReflector(client, kind, self._changed.set) for kind in HOST_SOURCES]
        self._slices = ClusterReflector(client, ENDPOINT_SLICES, self._changed.set)
        self._gateways = ClusterReflector(client, GATEWAYS, self._changed.set)
        self.reflectors: list[ClusterReflector[Any]] = [
            *self._sources,
            self._gateways,
            self._slices,
        ]
        self._problem = NOT_LISTED
        self._counter = EndpointCounter()
        self._published: object = None  # the inputs of the last claims
        self._objects: object = None  # the inputs of `_attached`
        self._attached = AttachedSources([], set())
        self._has_started = False
        self._missing_lists: list[int] = []  # of each reflector, when all had first answered

    async def run(self) -> None:
        """Publish until cancelled. The caller runs the `reflectors`."""
        while True:
            self._changed.clear()
            self._publish()
            await asyncio.sleep(PUBLISH_INTERVAL_S)
            if self._has_started:
                await self._changed.wait()

    def _publish(self) -> None:
        problems = (reflector.problem for reflector in self.reflectors if reflector.problem)
        problem = next(problems, "")
        if not self._has_started:
            problem = self._start(problem)
        self._log_change(problem)
        if problem:
            self._publisher.report_error(problem)
            # These would keep the old objects in memory beside those of the next list.
            self._published = self._objects = None
            self._attached = AttachedSources([], set())
            self._counter = EndpointCounter()
            return
        self._log_limits()
        self._publisher.identify(self._client.authority)

        objects = list(chain.from_iterable(self._sources)), list(self._gateways)
        if objects != self._objects:
            self._objects, self._attached = objects, attach_routes(*objects)
        if self._gateways.absence and any(isinstance(each, GatewayRoute) for each in objects[0]):
            self._log_missing_gateways()

        sources, truncated = self._attached
        counts = self._counter.count(self._slices)
        truncated = truncated.union(*(reflector.truncated for reflector in self.reflectors))
        if (sources, counts, truncated) != self._published:
            self._published = sources, counts, truncated
            self._publisher.publish(claims_of(sources, counts), truncated)

    def _start(self, problem: str) -> str:
        """Return what the first claims still wait for, or "".

        An API server that is starting refuses kinds that it serves a moment later. So a kind counts
        as missing only if it is refused again after all others have been read.
        """
        if problem:
            self._missing_lists = []
            return problem
        current = [reflector.missing_lists for reflector in self.reflectors]
        self._missing_lists = self._missing_lists or current
        pairs = zip(current, self._missing_lists, strict=True)
        self._has_started = not any(0 < count <= earlier for count, earlier in pairs)
        return "" if self._has_started else NOT_LISTED

    def waiting_for(self) -> str:
        """Return why this replica can't replace another one, or ""."""
        if self._problem:
            return self._problem
        return "" if self._publisher.members.is_connected else "no Redis server is reachable"

    def _log_change(self, problem: str) -> None:
        if problem and problem != self._problem:
            log.warning("can't read the cluster; its claims stay", extra={"reason": problem})
        elif self._problem and not problem:
            log.info("all objects are read; the claims follow the cluster")
        self._problem = problem

    def _log_missing_gateways(self) -> None:
        if not logs.is_repeat("no gateways", self._gateways.absence):
            log.warning(
                "can't read Gateways: routes claim their own `hostnames`, whatever the listeners are",
                extra={"reason": self._gateways.absence},
            )

    def _log_limits(self) -> None:
        for reflector in self.reflectors:
            kind = reflector.kind
            for namespace in reflector.truncated:
                if not logs.is_repeat("truncated", kind.plural, namespace):
                    log.warning(
                        "namespace %s has reached the limit of %d entries in %s: ignoring the newest",
                        namespace,
                        kind.size_max,
                        kind.plural,
                    )
            for namespace, problem in reflector.isolated_problems().items():
                if not logs.is_repeat("isolated", kind.plural, namespace):
                    log.warning("can't read the namespace %s", namespace, extra={"reason": problem})


class _WatcherConfig:
    """The configuration of a watcher. It uses only the cluster's name, Redis, the keys and `log`."""

    def __init__(self, directory: Path, region: str) -> None:
        self._directory = directory
        self._region = region
        self._volume: str | None = volume_version(directory)
        self.first = self._load()

    def request_reload(self) -> None:
        self._volume = None

    async def follow(self, publisher: ClaimPublisher) -> None:
        """Apply new keys after SIGHUP, or when the Kubernetes volume has changed."""
        while True:
            await asyncio.sleep(CONFIG_POLL_S)
            volume = volume_version(self._directory)
            if volume == self._volume:
                continue
            self._volume = volume
            try:
                config = await asyncio.to_thread(self._load)
            except GslbError as error:
                log.error("the new configuration is rejected", extra={"reason": str(error)})
                continue
            publisher.configure(config)
            log.info("the configuration is reloaded")
            if (config.cluster, config.state.redis) != (self.first.cluster, self.first.state.redis):
                log.warning("`cluster` or `state.redis` has changed: restart the watcher")

    def _load(self) -> Config:
        config = load(self._directory, environment=dict(os.environ), geo_files=False)
        if self._region not in config.regions:
            raise UnknownName("region", self._region, config.regions)
        if not config.state.redis:
            raise NodeError(f"{self._directory}/gslb.yaml: a watcher needs Redis: set state.redis")
        return CommandLineSettings(cluster_key=os.environ.get(CLUSTER_KEY_VARIABLE, "")).apply_to(
            config
        )


def run_watcher(directory: Path, region: str, node_id: str, readiness_port: int | None) -> int:
    """Run until a signal stops it, and return the exit code. Raises GslbError if it can't start."""
    config = _WatcherConfig(directory, region)
    node_log = logs.NodeLog()
    node_log.configure(config.first.log.format, config.first.log.level, f"{region}/{node_id}")
    logs.install(node_log)
    if region not in config.first.watched_regions:
        log.warning("no service with `from: kubernetes` uses the claims of %s yet", region)
    asyncio.run(_run(config, region, node_id, readiness_port))
    return 0


async def _serve_readiness(watcher: ClusterWatcher, port: int) -> AdminServer:
    """Answer `GET /readyz` on all addresses, which every pod can reach. Raises NodeError."""

    async def report(_: web.Request) -> web.Response:
        reason = watcher.waiting_for()
        return web.Response(status=503 if reason else 200, text=f"{reason or 'ok'}\n")

    has_ipv6 = socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if has_ipv6 else socket.AF_INET
    try:
        sock = socket.create_server(("", port), family=family, dualstack_ipv6=has_ipv6)
    except OSError as error:
        raise NodeError(f"--readiness-port {port}: {error.strerror}") from None
    application = web.Application()
    application.router.add_get("/readyz", report)
    server = AdminServer(application, sock)
    await server.start()
    return server


async def _run(
    config: _WatcherConfig, region: str, node_id: str, readiness_port: int | None
) -> None:
    stopped = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGTERM, stopped.set)
    loop.add_signal_handler(signal.SIGINT, stopped.set)
    node_signals.handle_deferred(loop, stopped.set, config.request_reload)

    async with contextlib.AsyncExitStack() as stack:
        publisher = ClaimPublisher(config.first, region, node_id)
        stack.push_async_callback(publisher.close)
        client = KubernetesClient()
        stack.push_async_callback(client.close)
        watcher = ClusterWatcher(client, publisher)
        if readiness_port:
            server = await _serve_readiness(watcher, readiness_port)
            stack.push_async_callback(server.close)

        tasks = [
            keep_running("the publisher", publisher.run),
            keep_running("the claims", watcher.run),
            keep_running("reloads", lambda: config.follow(publisher)),
            *(
                keep_running(f"the watch of {each.kind.plural}", each.run)
                for each in watcher.reflectors
            ),
        ]
        await stopped.wait()

        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
