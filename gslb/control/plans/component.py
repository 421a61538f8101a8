"""Builds the Plans of a node: from the configuration, and again when servers or weights change.

A Plan is the compiled form of the configuration, which the workers use to answer clients.

The supervisor keeps the active configuration in memory. If the control process is replaced, the new
process continues with that configuration, even if the files on disk are invalid by then. As a
result, the generation numbers of Plans never go back, and metrics keep their slots.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Protocol

from gslb.balancer.own_address import without_own
from gslb.common.events import emit
from gslb.common.json_documents import to_json
from gslb.common.logs import is_repeat
from gslb.common.tasks import SerialExecutor
from gslb.common.telemetry import SeriesTable
from gslb.common.text import some_names
from gslb.config.compile.foreign_services import kept_hosts
from gslb.config.compile.plan import compile_plan, needs_restart
from gslb.config.files.revisions import STATE_FILE, LoadedRevision, Revisions
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.control.plans.changed_settings import changed_settings
from gslb.control.plans.geo_database_copy import GeoDatabaseCopies
from gslb.control.plans.models import PlanStatus
from gslb.control.plans.plan_comparison import sample_answers
from gslb.control.plans.pools import Rows, merge, with_discovered, with_weights
from gslb.control.plans.problems import geo_database_unusable, restart_needed, tolerated_errors
from gslb.control.plans.recent_networks import RecentNetworkCollector
from gslb.errors import ConfigError, ConfigProblem, UnknownName
from gslb.http.probe_token import probe_tokens
from gslb.model import UNIX, Balancer, Discovery, GeoSource, Plan, Pool, Server, ServerKey
from gslb.model.answer_sample import AnswersResponse
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.link import unpack
from gslb.runtime.publisher import Publisher
from gslb.runtime.shared_memory import PLAN_GENERATION, READY
from gslb.runtime.sockets import expand_wildcards, split
from gslb.steering.geo.locate import Locator
from gslb.steering.spillover import spillover_key

# The names under which the supervisor keeps values for the next control process.
CONFIG = "config"
REVISIONS = "revisions"
SERVERS = "servers"


log = logging.getLogger("gslb.control")


class OfService(Protocol):
    """A customer's domain, as far as a configuration concerns it."""

    @property
    def service(self) -> str: ...


class Plans(Component):
    """Holds the current Plan of a node, and builds a new one whenever one of its inputs changes.

    Other components read `plan` and `config` from here. The rollout replaces the configuration with
    `read` and `apply`. At a region node, the servers also change at run time, through
    `set_registry_rows`, `set_discovered_servers` and `set_weight_factors`.

    Args:
        context: The identity and the shared resources of the node.
        publisher: Hands the inputs of the Plan to the supervisor, for the next control process.
        on_plan: Called after each new Plan.

    Attributes:
        plan: The current Plan.
        locator: Finds the locations of clients for that Plan.
        config: The active configuration.
        loaded: What it was made from.
        applied_at: When it became active, in monotonic seconds.
        revisions: The confirmed revision, the previous one, and the candidate.
        deploy_keys: The public keys in `deploy.pub`, which the rollout reads.
        reload_lock: Held while a configuration or a GeoIP database is read and applied.
        registry_rows: The servers that were registered or changed through the admin API.
        discovered_servers: The servers that were discovered, by pool.
        weight_factors: The factors by which overrides scale the weights of servers.
        declared_pools: The configured pools, including their discovered servers.
        series: Assigns the shared memory cells of the workers' counters.
        recent: The client networks that have recently queried this node.
        geo: The node's copies of the GeoIP databases.
        domains: Returns the customers' domains by name. They are no input of the Plan, but every
            comparison of configurations needs them.
    """

    def __init__(
        self, context: NodeContext, publisher: Publisher, on_plan: Callable[[], None]
    ) -> None:
        self._context = context
        self.state_directory = context.directory
        self._publisher = publisher
        self._on_plan = on_plan
        self._header = context.scoreboard.rows[0].header
        self.reload_lock = asyncio.Lock()
        # The loop's default executor would delay the exit of control.
        self._executor = SerialExecutor("reload")

        # After a restart of control, continue with the values that its predecessor has left.
        inherited = {
            name: unpack(file)
            for name, file in context.published.items()
            if name in {CONFIG, REVISIONS, SERVERS}
        }
        context.published.clear()
        at_start = context.config, LoadedRevision.of(context.revisions), 0
        config, loaded, replaced = inherited.get(CONFIG, at_start)
        series, rows = inherited.get(SERVERS, (SeriesTable(), {}))
        self.config: Config = config
        self._before_trial: Config | None = None  # the confirmed configuration, during a trial
        self.plan: Plan
        self.loaded: LoadedRevision = loaded
        self.revisions: Revisions = inherited.get(REVISIONS, context.revisions)
        self._saved_revisions: Revisions | None = None
        self._save_lock = asyncio.Lock()
        self.deploy_keys: tuple[str, ...] = ()
        # How many processes the supervisor had replaced when the configuration was applied.
        self._replaced_processes_at_apply: int = replaced
        self.series: SeriesTable = series
        # The result of `needs_restart`, with the configuration for which it was computed.
        self._restart_cache: tuple[Config, Sequence[str]] = (context.config, ())
        # Signs session cookies if the cluster has no secret. It is loaded on first use.
        self._local_session_secret = b""

        self.registry_rows: Rows = rows
        self.discovered_servers: Mapping[str, Sequence[Server]] = {}
        self._initial_servers: Mapping[Discovery, Sequence[Server]] = {}
        self.weight_factors: Mapping[ServerKey, float] = {}
        self._configured_pools: Mapping[str, Pool] = {}
        self.declared_pools: Mapping[str, Pool] = {}

        listeners = [
            listener.address
            for listener in context.listeners
            if not listener.address.startswith(UNIX)
        ]
        admin = [context.admin_listen]
        # The admin address in use. After a reload, the configuration may name another one.
        self._own_admin_addresses = list(map(split, admin))
        addresses = (*listeners, *admin)
        self._listen_addresses = [*map(split, addresses), *expand_wildcards(addresses)]
        self._excluded_servers: list[str] = []  # servers at one of gslb's own addresses

        self.domains: Callable[[], Mapping[str, OfService]] = dict
        self.recent = RecentNetworkCollector(context, publisher)
        self.geo = GeoDatabaseCopies(context.directory)
        self.geo.resume(self.config.geo.database, self.config.geo.asn_database)
        self._set_plan(self._compile(self.config))
        # The generation of the first Plan with the active configuration.
        self._applied_generation = self.plan.generation
        self.applied_at = time.monotonic()

    async def run(self) -> None:
        """Save the configuration that the node has chosen at its start."""
        await self.save()

    @property
    def own_addresses(self) -> Sequence[tuple[str, int]]:
        """The addresses that no server can have: this node's listeners, and all admin APIs."""
        admins = self.plan.balancer.admins if self.plan.balancer is not None else ()
        return (*self._listen_addresses, *admins)

    @property
    def needs_restart(self) -> Sequence[str]:
        """The settings of the active configuration that only take effect after a restart."""
        config, keys = self._restart_cache
        if config is not self.config:
            keys = self.needs_restart_for(self.config)
            self._restart_cache = (self.config, keys)
        return keys

    def needs_restart_for(self, config: Config) -> list[str]:
        """Return the settings of `config` that a reload can't change."""
        return needs_restart(self._context.config, config, self._context.role, self._context.name)

    def must_restart_for(self, config: Config) -> bool:
        """Return whether `config` needs a restart in place, and this node can do that."""
        context = self._context
        if context.restart is None or (context.workers and not context.settings(config).workers):
            return False
        return bool(self.needs_restart_for(config))

    def servers(self) -> Iterable[ServerKey]:
        """Return every configured, discovered and registered server, once."""
        pools = self.declared_pools.values()
        declared = [ServerKey(pool.name, server.id) for pool in pools for server in pool.servers]
        return dict.fromkeys([*declared, *self.registry_rows])

    async def in_thread[T](self, work: Callable[[], T]) -> T:
        """Run `work` in the thread that loads and compares configurations, one job at a time."""
        return await asyncio.get_running_loop().run_in_executor(self._executor, work)

    async def answers(self) -> AnswersResponse:
        """Return what a sample of clients gets with the current Plan. Raises GeoError."""
        return await self.in_thread(partial(sample_answers, self.plan, self.recent.sample()))

    def domain_services(self) -> dict[str, str]:
        """Return the service of each domain. They are copied in one step, so a thread may call it."""
        return {name: domain.service for name, domain in dict(self.domains()).items()}

    # Building Plans

    def set_registry_rows(self, rows: Rows) -> None:
        """Replace the rows of the server registry, and build a new Plan."""
        self.registry_rows = rows
        self._rebuild_pools()

    def set_initial_servers(self, servers: Mapping[Discovery, Sequence[Server]]) -> None:
        """Remember what the check before a reload has discovered, by the rule of discovery.

        A new pool starts with these servers. Otherwise it would have none until its first lookup.
        """
        self._initial_servers = servers

    def set_discovered_servers(self, servers: Mapping[str, Sequence[Server]]) -> None:
        """Replace the servers that were discovered, and build a new Plan."""
        self.discovered_servers = servers
        self._rebuild_pools()

    def set_weight_factors(self, factors: Mapping[ServerKey, float]) -> None:
        """Replace the factors for the weights of servers, and build a new Plan."""
        self.weight_factors = factors
        self._rebuild_pools()

    def set_reference_rules(self, rules: Mapping[str, Balancer]) -> None:
        """Build a new Plan with these `reference_rules`, unless the current one has them."""
        if rules != self.plan.reference_rules:
            self.plan = replace(self.plan, reference_rules=rules)
            self._rebuild_pools()

    def trial_confirmed(self) -> None:
        """Build a new Plan without what only a trial needs, unless the current one has none of it."""
        self._before_trial = None
        if self.plan.reference_rules or self.plan.kept_hosts:
            self.plan = replace(self.plan, reference_rules={}, kept_hosts=frozenset())
            self._rebuild_pools()

    def _rebuild_pools(self) -> None:
        """Build the next Plan of a region node, without compiling the configuration again."""
        assert self.plan.balancer is not None
        generation = self._header[PLAN_GENERATION] + 1
        balancer = replace(self.plan.balancer, pools=self._configured_pools)
        plan = replace(self.plan, generation=generation, balancer=balancer)
        self._set_plan(self._add_runtime_state(plan))
        self._header[PLAN_GENERATION] = generation
        self._on_plan()

    def _set_plan(self, plan: Plan) -> None:
        """Make `plan` the current Plan. The caller announces it with `on_plan`."""
        self.plan = plan
        self._publisher.keep(SERVERS, (self.series, self.registry_rows))
        self.locator = Locator(
            self.geo.locations.database, plan.services, plan.corrections, self.geo.asns.database
        )

    def _compile(self, config: Config) -> Plan:
        """Compile `config` into a complete Plan with the next generation number."""
        generation = self._header[PLAN_GENERATION] + 1
        plan = self._compile_for_node(config, generation, self.geo.locations.source)
        self._header[PLAN_GENERATION] = generation
        if (
            plan.balancer is not None
            and plan.balancer.region_failover.sessions
            and not config.secrets.cookie
        ):
            log.warning(
                "a sticky session ends when its client comes to another region: nodes share no key",
                extra={"remedy": "set secrets.cookie, see docs/howto/sessions.md"},
            )
        if self._before_trial is not None:
            plan = replace(plan, kept_hosts=kept_hosts(plan, self._before_trial, config))
        secret, *old_secrets = self._session_secrets(config)
        plan = replace(
            plan,
            asn=self.geo.asns.source,
            probe_tokens=probe_tokens(plan.cluster, config.secrets.cookie),
            spillover_key=spillover_key((*config.secrets.cluster, *config.secrets.cookie)),
            session_secret=secret,
            old_session_secrets=tuple(old_secrets),
        )
        return self._add_runtime_state(plan)

    def _compile_for_node(self, config: Config, generation: int, geo: GeoSource | None) -> Plan:
        name = self._context.name
        if self._context.role == "region":
            return compile_plan(config, generation=generation, geo=geo, region=name, edge=None)
        return compile_plan(config, generation=generation, geo=geo, region=None, edge=name)

    def _session_secrets(self, config: Config) -> list[bytes]:
        """Return the secrets of session cookies: the cluster's, or else this node's own.

        The first secret signs new cookies, and the others only verify. When the cluster gets its
        first secret, the cookies that this node has signed with its own secret stay valid.
        """
        if config.secrets.cookie:
            secrets = [secret.encode() for secret in config.secrets.cookie]
            if self._local_session_secret:
                secrets.append(self._local_session_secret)
            return secrets
        if not self._local_session_secret:
            self._local_session_secret = self._context.directory.session_secret()
        return [self._local_session_secret]

    def _add_runtime_state(self, plan: Plan) -> Plan:
        """Add discovered and registered servers, weights, and the slots of metrics to a Plan."""
        if plan.balancer is not None:
            self._configured_pools = plan.balancer.pools
            initial = {
                name: self._initial_servers[pool.discovery]
                for name, pool in self._configured_pools.items()
                if pool.discovery and pool.discovery in self._initial_servers
            }
            discovered = {**initial, **self.discovered_servers}
            self.declared_pools = with_discovered(self._configured_pools, discovered)
            balancer, excluded = self._merge_registry(plan.balancer, self.declared_pools)
            if excluded and excluded != self._excluded_servers:
                log.error(
                    "servers are not used: gslb itself listens at their addresses",
                    extra={"servers": excluded},
                )
            self._excluded_servers = excluded
            pools = with_weights(balancer.pools, self.weight_factors)
            plan = replace(plan, balancer=replace(balancer, pools=pools))

        workers = self._context.scoreboard.workers
        oldest_generation = min(row.header[PLAN_GENERATION] for row in workers)
        rows = [row.cells for row in workers]
        counters = self.series.assign(plan, map(str, self.servers()), rows, oldest_generation)
        if self.series.without_cells and not is_repeat("metrics without cells"):
            log.warning(
                "%d series and servers have no metrics of their own: the table of metrics is full",
                self.series.without_cells,
            )
        return replace(plan, counters=counters)

    def _merge_registry(
        self, balancer: Balancer, declared: Mapping[str, Pool]
    ) -> tuple[Balancer, list[str]]:
        """Return the balancer with the `declared` and the registered servers.

        Servers at an address on which gslb itself listens are left out, and returned separately.
        """
        admins = tuple(dict.fromkeys((*balancer.admins, *self._own_admin_addresses)))
        pools = merge(declared, self.registry_rows.values())
        pools, excluded = without_own(pools, (*self._listen_addresses, *admins))
        return replace(balancer, pools=pools, admins=admins), excluded

    # For the rollout

    async def read(self, saved: Revision | None = None) -> tuple[Config, Revision]:
        """Load the files on disk, or a `saved` copy, and return the configuration and its texts.

        The GeoIP files must exist, except for a saved copy that isn't new: the node has its own.

        Raises:
            ConfigError: It is invalid, or doesn't contain this node.
        """
        known = self.revisions.confirmed.packed, self.revisions.previous.packed
        is_new = saved is None or saved.packed not in known

        def read() -> tuple[Config, Revision]:
            config, texts = self._context.read(saved, geo_files=is_new)
            return config, saved or texts.pack()

        try:
            config, texts = await self.in_thread(read)
            self.needs_restart_for(config)
        except UnknownName as error:
            directory = str(self._context.config_directory)
            remedy = "add it again, or stop the node"
            text = f"this node is not in the configuration: {error}"
            raise ConfigError([ConfigProblem(directory, 0, "", text, remedy)]) from error
        return config, texts

    def compile_draft(self, config: Config) -> Plan:
        """Compile `config` for this node, without GeoIP and without changing any state."""
        return self._compile_for_node(config, generation=0, geo=None)

    async def draft(self, config: Config) -> Plan:
        """Return a preview of the Plan for `config`, without changing any state.

        The preview has the services and all servers of the real Plan, but no GeoIP databases.
        """
        plan = await self.in_thread(partial(self.compile_draft, config))
        if plan.balancer is None:
            return plan
        declared = with_discovered(plan.balancer.pools, self.discovered_servers)
        balancer, _ = self._merge_registry(plan.balancer, declared)
        return replace(plan, balancer=balancer)

    async def open_databases(self, config: Config) -> None:
        """Open the GeoIP files of `config` as they are now, for the next Plan."""
        await asyncio.to_thread(self.geo.open, config.geo.database, config.geo.asn_database)

    async def apply(
        self, config: Config, loaded: LoadedRevision, author: str, *, is_rollback: bool
    ) -> None:
        """Apply `config`, which was made from `loaded`, for the operator `author` if known."""
        if self.revisions.on_trial is None:
            self._before_trial = None
        elif self.loaded.version == self.revisions.confirmed.version:
            self._before_trial = self.config
        plan = self._compile(config)
        previous = self.config
        self.config = config
        self._set_plan(plan)
        self._applied_generation = plan.generation
        self.applied_at = time.monotonic()
        if loaded.version != self.loaded.version:
            self._replaced_processes_at_apply = self._context.scoreboard.replaced
        self.set_loaded(loaded)
        self._on_plan()
        await self.save()

        if self.needs_restart and not self.revisions.restart:
            log.warning("stop and start the node to change %s", ", ".join(self.needs_restart))
        changed = await asyncio.to_thread(changed_settings, previous, config)
        state, text = "applied", "the configuration is applied"
        if is_rollback:
            state, text = "restored", "rolled back to the last confirmed configuration"
        emit(
            log,
            "configuration",
            str(self._context.config_directory),
            state,
            text,
            author=author,
            level=logging.INFO,
            reason=f"changed {some_names(changed)}" if changed else "no setting has changed",
        )

    async def use_new_databases(self) -> None:
        """Build a new Plan after `geo` has opened other databases."""
        self._set_plan(self._compile(self.config))
        self._on_plan()

    def outdated_workers(self) -> list[str]:
        """Return the titles of the workers that still serve clients with an earlier configuration."""
        return [
            row.title
            for row in self._context.scoreboard.workers
            if row.header[READY] and row.header[PLAN_GENERATION] < self._applied_generation
        ]

    def processes_lost(self) -> bool:
        """Return whether a process has died or hung since the configuration was applied."""
        return self._context.scoreboard.replaced > self._replaced_processes_at_apply

    def set_loaded(self, loaded: LoadedRevision) -> None:
        """Record what the configuration was made from, also for the next control process."""
        self.loaded = loaded
        self._publisher.keep(CONFIG, (self.config, loaded, self._replaced_processes_at_apply))

    def set_revisions(self, revisions: Revisions) -> None:
        """Replace the revisions, also for the next control process. `save` writes them."""
        self.revisions = revisions
        self._publisher.keep(REVISIONS, revisions)

    async def save(self) -> None:
        """Write the revisions to the disk for the next start, if they have changed."""
        directory = self._context.directory
        async with self._save_lock:
            if (revisions := self.revisions) is not self._saved_revisions:
                # By the next tick, the operator has a response, and control may be dead.
                self._publisher.settle()
                if revisions.confirmed.version:
                    directory.save(STATE_FILE, await asyncio.to_thread(to_json, revisions))
                self._saved_revisions = revisions
        await directory.wait_until_saved(STATE_FILE)

    # For operators

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self.geo.problem:
            services = snapshot.plan.services.values()
            geo_missing = snapshot.status.geo_missing
            yield geo_database_unusable(self.geo.problem, services, geo_missing=geo_missing)
        if self._context.admin_problem:
            headline = "{nodes} serves without its admin address"
            details = (self._context.admin_problem,)
            yield Problem("config_refused", Subject(aspect="admin address"), headline, details)
        if self.config.tolerated:
            yield tolerated_errors(self.config.tolerated, str(self._context.config_directory))
        if self.needs_restart and not self.revisions.restart:
            yield restart_needed(self._context.node, self.needs_restart)

    def describe(self) -> PlanStatus:
        return PlanStatus(self.plan.generation, self.geo.problem)
