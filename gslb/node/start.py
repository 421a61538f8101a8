"""Starts a node for the commands `edge` and `region`: configuration, sockets, then processes."""

import gc
import logging
import os
import secrets
import signal
import socket
from collections.abc import Sequence
from dataclasses import fields, replace
from functools import partial
from pathlib import Path

from gslb import __version__
from gslb.common import logs, standard_error
from gslb.common.events import emit
from gslb.common.log_writer import LineCells
from gslb.common.text import counted
from gslb.config.compile.plan import compile_plan
from gslb.config.files.zone_cache import ZoneCache
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.control.rollout.start_config import choose_start, keep_signed
from gslb.errors import NodeError
from gslb.model import Listener
from gslb.model.redis_url import parse_redis_url
from gslb.model.types import CLUSTER_KEY_VARIABLE
from gslb.node.preload import preload
from gslb.node.supervisor.readiness import notify_ready
from gslb.node.supervisor.supervisor import Supervisor
from gslb.runtime.context import (
    OPERATOR,
    CommandLineSettings,
    NodeContext,
    NodeOptions,
    Role,
    Sockets,
)
from gslb.runtime.dns_sockets import open_udp_pairs
from gslb.runtime.handover import Inherited, ask_for_tls_files, unpack
from gslb.runtime.host_limits import affordable_workers
from gslb.runtime.shared_memory import (
    DNS,
    HTTP,
    HUPS,
    PROBER,
    SUPERVISOR_LOG_DROPPED,
    SUPERVISOR_LOG_WRITTEN,
    Scoreboard,
)
from gslb.runtime.sockets import (
    expand_wildcards,
    open_admin_socket,
    open_group,
    open_listeners,
    split,
)
lazy from gslb.control.health.prober_process import run_prober
lazy from gslb.control.plans.geo_database_copy import has_copies
lazy from gslb.http.tls.contexts import TlsTerminator
lazy from gslb.node.control import run_control
lazy from gslb.node.supervisor.single_process import run_embedded  # a supervisor must not load it
lazy from gslb.node.worker.worker import run_worker

log = logging.getLogger("gslb.supervisor")


def run_node(
    role: Role,
    name: str,
    directory: Path,
    *,
    node_id: str | None = None,
    state_directory: Path | None = None,
    redis: Sequence[str] = (),
) -> int:
    """Run a node until a signal stops it, and return its exit code.

    Args:
        role: The kind of node.
        name: The name of the edge or the region.
        directory: The configuration directory.
        node_id: Tells the nodes of one region apart. The default is the host name.
        state_directory: Replaces `state.directory` of the configuration.
        redis: Replaces `state.redis` of the configuration.

    Raises:
        ConfigError, UnknownName, NodeError, StateError: The node can't start.
    """
    gc.disable()  # startup creates no garbage, and collections would take a tenth of its time
    for url in redis:
        parse_redis_url(url)  # these bypass the schema
    inherited = unpack(os.environ)
    environment = dict(os.environ)
    options = NodeOptions(
        role=role,
        name=name,
        node_id=node_id or socket.gethostname(),
        config_directory=directory,
        command_line=CommandLineSettings(
            tuple(redis),
            state_directory,
            environment.get(CLUSTER_KEY_VARIABLE, ""),
            environment.get(OPERATOR, ""),
        ),
        environment=environment,
        zones=ZoneCache(environment.get("CACHE_DIRECTORY") or state_directory),
    )
    with options.activate():
        return _run(options, inherited)


def _run(options: NodeOptions, inherited: Inherited) -> int:
    """Choose the configuration, open the sockets, and run the node's processes."""
    logs.install(options.log)
    context = open_node(options, inherited)
    _check_geo_files(context)
    preload(context.role, context.settings(context.config))
    if inherited.dry_run:
        _compile(context)
        ask_for_tls_files()
        return 0  # everything before the first fork has succeeded
    inherited.drop()
    header = context.scoreboard.rows[0].header
    standard_error.count_in(LineCells(header, SUPERVISOR_LOG_WRITTEN, SUPERVISOR_LOG_DROPPED))
    _emit_started(context)
    notify_ready()  # clients can connect from now on, and wait in the sockets for the workers
    if context.workers == 0:
        return run_embedded(context)
    return Supervisor(context, _run_control, _run_worker).run()


def _emit_started(context: NodeContext) -> None:
    addresses = {
        "dns": context.dns_listen,
        "http": [listener.address for listener in context.listeners],
    }
    details = {kind: ", ".join(listen) for kind, listen in addresses.items() if listen}
    workers = counted(len(context.scoreboard.workers), "worker")
    restart_note = " again, in place," if context.old_workers else ""
    text = f"{context.node} starts{restart_note} with {workers}, version {__version__}"
    emit(log, "node", context.node, "started", text, level=logging.INFO, pid=os.getpid(), **details)


# Forked processes


def _run_control(context: NodeContext, channel: socket.socket, restarts: int) -> int:
    """Run control. To pass `run_control` itself to the supervisor would import it before the fork."""
    return run_control(context, channel, restarts)


def _run_worker(context: NodeContext, index: int, channel: socket.socket) -> int:
    """Run a worker or the prober. `index` counts the scoreboard's rows after that of control."""
    row = context.scoreboard.rows[index + 1]
    if row.serves == PROBER:
        return run_prober(row, channel)
    return run_worker(context, index, channel)


# Configuration and sockets


def _check_geo_files(context: NodeContext) -> None:
    """Raise ConfigError if a GeoIP file can't be read, and this node has no copy of it."""
    geo = context.config.geo
    if all(path is None or os.access(path, os.R_OK) for path in (geo.database, geo.asn_database)):
        return
    if not has_copies(context.directory, geo.database, geo.asn_database):
        # Loading the configuration again raises the error, with its file and line.
        load(context.config_directory, environment=context.environment)


def _compile(context: NodeContext) -> None:
    """Compile the configuration, as control will. Raises ConfigError."""
    compile_plan(
        context.config,
        region=context.name if context.role == "region" else None,
        edge=context.name if context.role == "edge" else None,
    )


def _check_start(options: NodeOptions, inherited: Inherited, config: Config) -> None:
    """Raise NodeError if the node can't serve with a configuration. No socket stays open."""
    settings = options.settings(config)
    if inherited.old_worker_table is not None and not settings.workers:
        raise NodeError("workers: 0 can't take over from workers: stop the node and start it again")
    dry_run = replace(inherited, dry_run=True)
    for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
        open_group(expand_wildcards(settings.dns_listen), kind, 1, dry_run)
    open_listeners(settings.listeners, 1, dry_run)


def _open_admin_address(address: str, inherited: Inherited) -> tuple[list[socket.socket], str]:
    """Return the socket of the admin address, or why there is none. Clients don't need it.

    Raises:
        NodeError: In a dry run, if a new address doesn't work.
    """
    try:
        return open_group([split(address)], socket.SOCK_STREAM, 1, inherited, early=False)[0], ""
    except NodeError as error:
        if inherited.dry_run and address != inherited.admin_listen:
            raise
        log.error("the node starts without its admin address: %s", error)
        return [], str(error)


def open_node(options: NodeOptions, inherited: Inherited) -> NodeContext:
    """Choose the revision, configure the log, and open every socket that was not handed over.

    Raises:
        ConfigError, UnknownName, NodeError, StateError: The node can't start.
    """
    start = choose_start(options, inherited, partial(_check_start, options, inherited))
    if options.role == "edge":
        start = keep_signed(start)
    options.log.configure(start.config.log.format, start.config.log.level, options.name)
    settings = options.settings(start.config, affordable_workers())

    # `serves` lists what each process other than control serves. A region's workers have "".
    group_size = max(settings.workers, 1)
    if options.role == "region":
        serves = [""] * group_size
    else:
        serves = [DNS] * group_size
        if settings.listeners:
            serves += [HTTP] * group_size
    if settings.workers:  # in a single process, control sends the probes itself
        serves.append(PROBER)

    dns_addresses = expand_wildcards(settings.dns_listen)
    admin_unix, admin_path = open_admin_socket(start.directory.path, options.environment, inherited)
    dns_udp = open_udp_pairs(dns_addresses, group_size, inherited)
    dns_tcp = open_group(dns_addresses, socket.SOCK_STREAM, group_size, inherited)
    http: list[list[socket.socket]] = [[] for _ in range(serves.count(DNS))]
    http += open_listeners(settings.listeners, group_size, inherited)
    admin_tcp, admin_problem = _open_admin_address(settings.admin, inherited)

    secret = start.config.secrets.dns_cookie
    context = NodeContext(
        **{field.name: getattr(options, field.name) for field in fields(options)},
        config=start.config,
        workers=settings.workers,
        directory=start.directory,
        scoreboard=Scoreboard(
            1 + len(serves),
            serves=serves,
            old_workers=inherited.old_worker_table,
            rate_limits=inherited.rate_limits,
        ),
        sockets=Sockets(dns_udp, dns_tcp, http, [*admin_tcp, *admin_unix], admin_path),
        dns_listen=settings.dns_listen,
        listeners=settings.listeners,
        tls=_tls_terminators(settings.listeners),
        cookie_secret=secret.encode() if secret else secrets.token_bytes(16),
        old_workers=inherited.old_workers,
        old_workers_s=settings.old_workers_s,
        revisions=start.revisions,
        published=inherited.published,
        admin_listen=settings.admin,
        admin_problem=admin_problem,
        restart=partial(os.kill, os.getpid(), signal.SIGUSR2) if settings.workers else None,
    )
    if start.is_fallback:
        log.error("the new configuration is not applied yet: the node starts with its last one")
        context.scoreboard.rows[0].header[HUPS] += 1  # control reloads, and logs the reason
    return context


def _tls_terminators(listeners: Sequence[Listener]) -> dict[str, TlsTerminator]:
    """Create the TLS state of the listeners, before any fork: see http/tls/contexts.py."""
    addresses = [listener.address for listener in listeners if listener.tls is not None]
    if not addresses:
        return {}
    return {address: TlsTerminator() for address in addresses}
