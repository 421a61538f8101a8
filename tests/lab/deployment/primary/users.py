"""Users near both regions, who log in once. They go on reading and writing while their earlier requests wait."""

import asyncio
import contextlib
import itertools
import random
import secrets
import ssl
import time
from collections.abc import Awaitable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Literal

import aiohttp
import dns.exception
from h2.exceptions import H2Error

from tests.lab.deployment.clients import IDLE_S, SLOW_S, Clients, Request
from tests.lab.deployment.primary.agents import Agent, Chromium, FollowsDns, KeepsConnection
from tests.lab.deployment.primary.deployment import PrimaryDeployment
from tests.lab.deployment.sites import Site
from tests.support.hosts.network import inside
from tests.support.http.browser import Browser

PATIENCE_S = 45.0
USERS_PER_AGENT = 3  # near each site. The first only reads, and so never has the cookie of `writes`
WRITE_SHARE = 0.4
NOTE_BYTES = 2000
UPLOAD_BYTES = (200_000, 1_500_000)  # on both sides of `buffers.body`
UPLOAD_INTERVAL_S = 4.0
MESSAGE_INTERVAL_S = 0.5
LOOKUPS_MAX = 200
WEBSOCKET = "WebSocket"
BROWSER_AGENTS = (Chromium.name, WEBSOCKET)

Kind = Literal["login", "read", "write", "upload", "message"]


@dataclass(frozen=True, slots=True, kw_only=True)
class UserRequest(Request):
    """`token` is the note that it writes, if any."""

    agent: str
    kind: Kind
    token: str | None
    status: int | None


class Users(Clients):
    """The `rates` exclude uploads, messages, and the read with which a user checks each write."""

    requests: list[UserRequest]

    def __init__(self, deployment: PrimaryDeployment, rate: float) -> None:
        super().__init__(deployment, dict.fromkeys(deployment.regions, rate))
        self.active_sites: set[Site] = set()
        self._unfinished: list[tuple[float, str]] = []  # the start of each request, and its agent
        self._agents: list[Agent] = []
        self._http2 = ssl.create_default_context(cafile=deployment.folder / "root.pem")
        self._http2.set_alpn_protocols(["h2"])

    def reconnect(self) -> None:
        for agent in self._agents:
            if isinstance(agent, KeepsConnection):
                agent.reconnect()

    def have_finished(self, from_s: float, to_s: float, without: Collection[str] = ()) -> bool:
        """Whether all requests that began in this period have a result, except those of some agents."""
        return not any(
            from_s <= started_s < to_s and agent not in without
            for started_s, agent in self._unfinished.copy()
        )

    def started_between(
        self, from_s: float, to_s: float, without: Collection[str] = ()
    ) -> list[UserRequest]:
        return [
            request
            for request in self.requests
            if from_s <= request.started_s < to_s and request.agent not in without
        ]

    def _run(self, site: Site) -> None:
        if site in self.rates:
            with inside(self._deployment.network.namespace(site.client)):
                try:
                    asyncio.run(self._run_until_stopped(site))
                finally:
                    self.active_sites.discard(site)

    async def _run_until_stopped(self, site: Site) -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(LOOKUPS_MAX))
        async with asyncio.TaskGroup() as tasks:
            users = tasks.create_task(self._run_users(site))
            while not self._stopped.is_set():
                await asyncio.sleep(IDLE_S)
            users.cancel()

    async def _run_users(self, site: Site) -> None:
        sources = iter(site.client_sources)
        agents: list[Agent] = []
        for _ in range(USERS_PER_AGENT):
            agents.append(FollowsDns(site, next(sources), self._tls))
            agents.append(KeepsConnection(site, next(sources), self._http2))
        self._agents.extend(agents)

        async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            if site == self._deployment.sites[0]:
                flags = ("--ignore-certificate-errors", "--no-proxy-server")
                browser = Browser(self._deployment.folder / "browser", site.client_address, flags)
                chromium = Chromium(await stack.enter_async_context(browser))
                await chromium.open_page()
                tasks.create_task(chromium.collect_results())
                tasks.create_task(self._send_messages(site, chromium))
                agents.append(chromium)
            await asyncio.gather(*(self._log_in(site, agent) for agent in agents))
            await asyncio.sleep(1)  # until the standby has the sessions
            self.active_sites.add(site)

            writers = agents[2:]
            tasks.create_task(self._upload(site, writers, tasks))
            while True:
                if (rate := self.rates[site]) <= 0:
                    await asyncio.sleep(IDLE_S)
                    continue
                await asyncio.sleep(random.expovariate(rate))
                agent = random.choice(agents)
                if agent in writers and random.random() < WRITE_SHARE:
                    tasks.create_task(self._write(site, agent, "write", NOTE_BYTES))
                else:
                    tasks.create_task(self._read(site, agent, "first"))

    async def _log_in(self, site: Site, agent: Agent) -> None:
        path = f"/login/{secrets.token_hex(8)}"
        while not await self._record(site, agent, "login", agent.request("POST", path)):
            await asyncio.sleep(1)

    async def _upload(self, site: Site, agents: Sequence[Agent], tasks: asyncio.TaskGroup) -> None:
        for agent, size in itertools.cycle(itertools.product(agents, UPLOAD_BYTES)):
            tasks.create_task(self._write(site, agent, "upload", size))
            await asyncio.sleep(UPLOAD_INTERVAL_S)

    async def _send_messages(self, site: Site, chromium: Chromium) -> None:
        while True:
            token = secrets.token_hex(8)
            await self._record(site, chromium, "message", chromium.message(token), token)
            await asyncio.sleep(MESSAGE_INTERVAL_S)

    async def _read(self, site: Site, agent: Agent, token: str) -> None:
        await self._record(site, agent, "read", agent.request("GET", f"/notes/{token}"))

    async def _write(self, site: Site, agent: Agent, kind: Kind, size: int) -> None:
        token = secrets.token_hex(8)
        times = size // len(token)
        response = agent.request("POST", f"/notes/{token}?times={times}", token, times)
        if await self._record(site, agent, kind, response, token):
            await self._read(site, agent, token)

    async def _record(
        self,
        site: Site,
        agent: Agent,
        kind: Kind,
        response: Awaitable[tuple[int, str]],
        token: str | None = None,
    ) -> bool:
        """Waits for a response, and returns whether it is a success."""
        started_s = time.monotonic()
        agent_name = WEBSOCKET if kind == "message" else agent.name
        self._unfinished.append((started_s, agent_name))
        status = None
        served_by = failure = ""
        try:
            async with asyncio.timeout(PATIENCE_S):
                status, body = await response
        except (OSError, aiohttp.ClientError, dns.exception.DNSException, H2Error) as error:
            failure = type(error).__name__
        else:
            if status == 200:
                served_by = body
            else:
                failure = f"status {status} ({' '.join(body.split())[:70]})"
        duration_s = time.monotonic() - started_s
        is_slow = not failure and duration_s > SLOW_S
        outcome = (site, started_s, duration_s, served_by, failure, is_slow)
        self.requests.append(
            UserRequest(
                *outcome,
                agent=agent_name,
                kind=kind,
                token=token,
                status=status,
            )
        )
        self._unfinished.remove((started_s, agent_name))
        return not failure
