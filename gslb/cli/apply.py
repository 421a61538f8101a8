"""``gslb apply`` and ``gslb rollback``: change the configuration of a whole cluster."""

from __future__ import annotations

import os
import secrets
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import zip_longest
from pathlib import Path
from typing import Any

import click

from gslb.admin import client
from gslb.admin.access_file import AdminUrl
from gslb.admin.reload_responses import ReloadPreview, ReloadResult
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK
from gslb.cli.cluster import node_urls
from gslb.cli.options import (
    DIRECTORY,
    FILE,
    accept_findings_option,
    duration,
    json_option,
    own_config_option,
    together,
)
from gslb.cli.rollout import NODE_ERRORS, Ended, RolloutSession, Undone
from gslb.config.compile.plan import compile_plan
from gslb.config.files.bundle import (
    MANIFEST_MAX,
    Manifest,
    digest_of,
    manifest_of,
    serial_at,
    serialized,
    sign,
)
from gslb.config.files.bundle_texts import packed_for_bundle
from gslb.config.files.deploy_keys import PRIVATE_FILE, DeployKey
from gslb.config.files.revisions import AUTHOR_MAX
from gslb.config.files.revocations import to_sign
from gslb.config.files.source import KeyChecks
from gslb.config.files.texts import ConfigTexts, Revision
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.control.rollout.bundle_versions import next_serial
from gslb.control.rollout.bundles.models import BundlePreview
from gslb.control.rollout.models import RolloutOverview
from gslb.control.rollout.progress import (
    Goal,
    newest_manifest,
    node_states,
    replaced_version,
)
from gslb.errors import ConfigError, GslbError
from gslb.model.findings import ConfigFinding, accept_option, parse_names
from gslb.model.identifiers import is_region_node

CONFLICT = 409
KEY_VARIABLE = "GSLB_DEPLOY_KEY_FILE"
AT_ONCE_MAX_S = 180.0  # without a canary, but with a restart in place
NO_IMPACT = "no client moves, and every name keeps its answers"


_cluster_options = together(
    click.option("--yes", "-y", is_flag=True, help="Don't ask for confirmation."),
    click.option("--dry-run", is_flag=True, help="Show the plan, and change nothing."),
    click.option(
        "--timeout",
        "timeout_s",
        default="10m",
        show_default=True,
        callback=duration,
        metavar="DURATION",
        help="How long to follow the nodes. They continue after that.",
    ),
    click.option(
        "--author", help="The name for the history [default: the name of this user account]."
    ),
    click.option(
        "--node",
        "nodes",
        multiple=True,
        metavar="URL",
        help="The admin URL of an edge; repeatable.",
    ),
    click.option(
        "--without",
        multiple=True,
        metavar="URL",
        help="Don't talk to this edge, because it is broken; repeatable.",
    ),
    json_option,
)


def _chosen_urls(directory: Path, nodes: Sequence[str], without: Sequence[str]) -> list[AdminUrl]:
    """Return the admin URLs for these values of --node and --without. Raises `GslbError`."""
    urls: dict[str, AdminUrl] = {}
    for node in nodes or [""]:
        urls |= {str(url): url for url in node_urls(directory, node).values()}
    if not set(without) < urls.keys():
        raise GslbError(f"--without must name some, but not all, of {', '.join(urls)}")
    return [url for text, url in urls.items() if text not in without]


def _version_name(version: str) -> str:
    return f"version {version}" if version else "the files on the hosts"


def _run(command: Callable[[RolloutSession], str], *, as_json: bool) -> int:
    """Print the summary that a command returns, or why it has failed, and return the exit code."""
    session = RolloutSession(as_json=as_json)
    try:
        return session.finish(EXIT_OK, command(session))
    except Ended as ended:
        return session.finish(ended.code, str(ended))
    except ConfigError as error:
        return session.finish(EXIT_ERROR, str(error))
    except GslbError as error:
        return session.finish(EXIT_ERROR, f"gslb: {error}")


@click.command()
@click.argument("directory", type=DIRECTORY, metavar="DIR")
@click.option(
    "--key",
    "key_file",
    type=FILE,
    envvar=KEY_VARIABLE,
    help=f"The file with the private deploy key [default: {PRIVATE_FILE} beside DIR].",
)
@accept_findings_option
@click.option("--skip-canary", is_flag=True, help="Apply it on all nodes at once.")
@_cluster_options
def apply(directory: Path, key_file: Path | None, as_json: bool, **options: Any) -> int:
    """Apply the configuration in DIR to the whole cluster.

    Shows the plan, asks for confirmation, signs the configuration with the deploy key, and follows
    its canary rollout. Nodes that are unreachable catch up when they return. Secrets, certificates
    and GeoIP databases stay on the hosts. The files deploy.key and access.json are expected beside
    DIR; see docs/howto/apply.md.

    Exits with 0 if all reachable nodes use the configuration. Exits with 1 if one of them doesn't,
    no region is reachable, a node disappears, or another apply has won. Exits with 2 after an error
    that has kept it from being sent.
    """
    return _run(lambda session: _apply(session, directory, key_file, **options), as_json=as_json)


def apply_at_once(directory: Path, accept: Sequence[str], former_tokens: Sequence[str]) -> None:
    """Do what ``gslb apply --skip-canary --yes`` does. Raises `GslbError`."""
    session = RolloutSession(as_json=False, former_tokens=former_tokens)
    key_file = os.environ.get(KEY_VARIABLE)
    summary = _apply(
        session,
        directory,
        Path(key_file) if key_file else None,
        accept=accept,
        skip_canary=True,
        yes=True,
        dry_run=False,
        timeout_s=AT_ONCE_MAX_S,
        author=None,
        nodes=(),
        without=(),
    )
    session.say(summary)


def _apply(  # noqa: PLR0913 - the options of the command
    session: RolloutSession,
    directory: Path,
    key_file: Path | None,
    *,
    accept: Sequence[str],
    skip_canary: bool,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    author: str | None,
    nodes: Sequence[str],
    without: Sequence[str],
) -> str:
    """Carry out ``gslb apply``, and return the summary of a success."""
    config, packed = _load(directory)
    folder = directory.resolve().parent
    key = DeployKey.read(key_file or folder / PRIVATE_FILE)
    session.connect(_chosen_urls(directory, nodes, without))
    # Nodes that this configuration removes, or leaves without a key, have no say.
    keyless = {name for name, keys in config.node_keys.items() if not keys}
    kept = Goal(only={*config.edges, *config.balancers} - keyless if config.edges else ())
    views = {url: view for url, view in session.overviews.items() if kept.includes(view.node)}
    session.overviews = views or session.overviews

    if (active := _already_in_use(session.views, packed, key)) is not None:
        session.result.version = active.version
        others = _follow(session, config, active, kept, timeout_s)
        return f"Nothing to change: all reachable nodes use version {active.version}.{others}"

    highest = max(view.highest for view in session.views)
    manifest = Manifest(
        cluster=config.cluster,
        version=_next_version(highest),
        replaces=replaced_version(session.views),
        author=(author or client.operator())[:AUTHOR_MAX],
        accepted=tuple(sorted(parse_names(",".join(accept)))),
        skip_canary=skip_canary,
    )
    preview = _checked(sign(manifest, packed, key, preview=True))
    revoked = _show_plan(session, manifest, serialized(preview))
    manifest = replace(manifest, revoked=to_sign(revoked, config))
    if dry_run:
        return "Nothing was changed: this is a dry run."
    session.confirm(f"Apply this to the cluster {config.cluster}?", yes=yes)

    session.roll_call()
    bundle = _checked(sign(replace(manifest, version=_next_version(highest)), packed, key))
    session.result.version = bundle.version
    _send(session, serialized(bundle), bundle.version, highest)
    session.say(f"Sent version {bundle.version}.")
    others = _follow(session, config, manifest_of(bundle.manifest), kept, timeout_s)
    return f"All reachable nodes use version {bundle.version}.{others}"


def _checked(bundle: Revision) -> Revision:
    if len(bundle.manifest) > MANIFEST_MAX:
        raise GslbError("--accept is too long: name only the first parts of some findings")
    return bundle


def _follow(
    session: RolloutSession, config: Config, bundle: Manifest, kept: Goal, timeout_s: float
) -> str:
    goal = replace(kept, version=bundle.version, bundle=bundle)
    try:
        others = session.follow(goal, timeout_s)
    except Undone as undone:
        raise Ended(undone.code, f"{undone} {_undo_everywhere(session, goal, timeout_s)}") from None
    done = [node for node, progress in session.result.nodes.items() if progress.state == "done"]
    if any(map(kept.includes, config.balancers)) and not any(map(is_region_node, done)):
        raise Ended(EXIT_FAILURE, f"No region uses version {bundle.version}.{others}")
    return others


def _undo_everywhere(session: RolloutSession, goal: Goal, timeout_s: float) -> str:
    """Roll back a bundle that a node has undone, and return the result as a sentence.

    Other nodes may still use it, perhaps with too few clients to notice. With per-node keys, the
    report of a region can't make them go back, but the operator's token can.
    """
    assert goal.bundle is not None
    nodes = session.result.nodes
    session.say("Rolling back the other nodes.")
    try:
        _send_rollback(session, list(session.overviews), goal.bundle.author)
        others = session.follow(replace(goal, is_rollback=True), timeout_s)
    except GslbError as error:
        return f"Run `gslb rollback`, because other nodes may still use it: {error}"
    finally:
        session.result.nodes = nodes  # what the revision has done
    return f"All reachable nodes use {_version_name(goal.bundle.replaces)} again.{others}"


def _send_rollback(session: RolloutSession, urls: Sequence[str], author: str) -> None:
    """Raise the first error if no node accepts it."""
    errors = []
    for url in urls:
        try:
            session.post(url, "/rollback", ReloadResult, author=author)
        except NODE_ERRORS as error:
            errors.append(error)
    if errors and len(errors) == len(urls):
        raise errors[0]


def _load(directory: Path) -> tuple[Config, str]:
    """Check a configuration without the files of its hosts, and return it with its texts."""
    texts = ConfigTexts(directory)
    keys = KeyChecks(None, time.time(), files=False)
    config = load(directory, environment=None, keys=keys, geo_files=False, texts=texts)
    for region in (None, *config.balancers):
        compile_plan(config, generation=1, region=region, geo=None)
    return config, packed_for_bundle(texts)


def _next_version(highest: str) -> str:
    return f"{next_serial(highest, serial_at(time.time()))}-{secrets.token_hex(3)}"


def _already_in_use(
    views: Sequence[RolloutOverview], packed: str, key: DeployKey
) -> Manifest | None:
    """Return the newest bundle if it has these texts and this key, and all nodes use it."""
    newest = newest_manifest(views)
    if newest is None or (newest.digest, newest.key) != (digest_of(packed), key.public):
        return None
    is_used = all(state.version == newest.version for state in node_states(views).values())
    return newest if is_used else None


def _show_plan(session: RolloutSession, manifest: Manifest, preview_bundle: bytes) -> list[str]:
    """Let the nodes check a bundle, and print the changes. Return what they would have revoked."""
    previews = [
        session.preview(url, "/bundle", BundlePreview, body=preview_bundle)
        for url in session.overviews
    ]
    result = session.result
    result.replaces = manifest.replaces
    result.settings = list(dict.fromkeys(key for preview in previews for key in preview.settings))
    result.changes = previews[0].changes  # each node has its own sample of clients
    session.say(f"Compared with {_version_name(manifest.replaces)}:")
    for line in [f"changed: {key}" for key in result.settings] or ["no setting has changed"]:
        session.say(f"  {line}")
    for name in dict.fromkeys(name for preview in previews for name in preview.revokes):
        session.say(f"  revokes: {name} (a rollback doesn't undo this)")
    for line in result.changes or [NO_IMPACT]:
        session.say(f"  {line}")
    result.notes = list(dict.fromkeys(note for preview in previews for note in preview.notes))
    for note in result.notes:
        session.say(f"  note: {note}")

    # Edges have different clients, so their figures for the same finding differ.
    findings: list[ConfigFinding] = []
    for preview in previews:
        known = {finding.name for finding in findings}
        findings += [finding for finding in preview.findings if finding.name not in known]
    result.findings = findings
    if findings:
        lines = ["This needs a confirmation:", *(finding.text for finding in findings)]
        option = accept_option(findings, manifest.accepted)
        advice = f"Nothing was changed. If this is intended, repeat the command with\n  {option}"
        raise Ended(EXIT_ERROR, "\n  ".join(lines) + f"\n{advice}")
    # Only the last ones are signed. Taken in turns, those of one edge can't displace all others.
    turns = zip_longest(*(reversed(preview.revoked) for preview in previews))
    return list(dict.fromkeys(one for turn in turns for one in turn if one))[::-1]


def _send(session: RolloutSession, data: bytes, version: str, highest: str) -> None:
    """Send a bundle to all nodes that respond, so that they get it even without Redis.

    The first node that answers decides between two commands that run at once.
    """
    errors = []
    after = highest
    for url in session.overviews:
        try:
            session.post(url, "/bundle", RolloutOverview, body=data, after=after)
        except NODE_ERRORS as error:
            is_conflict = isinstance(error, client.NodeRefused) and error.status == CONFLICT
            if is_conflict and after != version:
                raise Ended(EXIT_FAILURE, f"{error}. Nothing was changed.") from None
            errors.append(error)
        else:
            after = version
    # A node may have accepted the bundle although its response was lost.
    if after != version and not any(getattr(error, "was_connected", False) for error in errors):
        raise errors[0]


@click.command()
@own_config_option
@_cluster_options
def rollback(directory: Path, as_json: bool, **options: Any) -> int:
    """Undo the last `gslb apply` or `gslb reload`, on all nodes.

    The nodes return to the configuration that it has replaced, without a canary. This needs no
    deploy key. A second rollback changes nothing: to go back further, apply the older files.

    It reads access.json in this directory. On a node's host, it needs no such file. The exit codes
    are those of `gslb apply`.
    """
    return _run(lambda session: _roll_back(session, directory, **options), as_json=as_json)


def _roll_back(
    session: RolloutSession,
    directory: Path,
    *,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    author: str | None,
    nodes: Sequence[str],
    without: Sequence[str],
) -> str:
    """Carry out ``gslb rollback``, and return the summary of a success."""
    session.connect(_chosen_urls(directory, nodes, without))
    newest = newest_manifest(session.views)
    version = newest.version if newest else session.views[0].own.latest
    urls = [url for url, view in session.overviews.items() if view.own.latest == version]
    # With per-node keys, the others don't follow a region's node.
    contacted = [view.node for view in session.views]
    only = contacted if all(map(is_region_node, contacted)) else ()
    goal = Goal(version=version, is_rollback=True, bundle=newest, only=only)
    session.result.version = version
    session.result.replaces = newest.replaces if newest else ""
    target = _version_name(newest.replaces) if newest else "the configuration before it"

    preview = session.preview(urls[0], "/rollback", ReloadPreview)
    session.say(f"From version {version} back to {target}:")
    session.result.changes = preview.changes
    for line in [*preview.problems, *preview.changes] or [NO_IMPACT]:
        session.say(f"  {line}")
    if dry_run:
        return "Nothing was changed: this is a dry run."
    session.confirm("Roll back?", yes=yes)

    # A node undoes the newest bundle, which must still be the one that the operator has seen.
    session.poll(list(session.overviews))
    session.check_still_newest(goal)
    _send_rollback(session, urls, author or client.operator())
    others = session.follow(goal, timeout_s)
    if not newest:
        others += " Restore the previous files, too: the next reload reads them."
    return f"All reachable nodes use {target}.{others}"
