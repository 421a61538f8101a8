"""``gslb apply`` and ``gslb rollback``: change the configuration of a whole cluster."""

import contextlib
import os
import secrets
import shlex
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import click

from gslb.admin import client
from gslb.admin.access_file import ACCESS_FILE
from gslb.admin.reload_responses import ReloadPreview, ReloadResult
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK, Ended, problems_of
from gslb.cli.cluster import find_access, host_urls, node_urls
from gslb.cli.node_files import deploy_key_path, files_by_key, files_on_host
from gslb.cli.older_nodes import postponed_errors, unchecked_findings, upgrade_advice
from gslb.cli.options import (
    DIRECTORY,
    accept_findings_option,
    config_option,
    json_option,
    together,
)
from gslb.cli.preview import Files, Preview, from_node
from gslb.cli.reload import wait_for_trial
from gslb.cli.rollout import RolloutSession
from gslb.common.remarks import as_remarks
from gslb.config.files.bundle import (
    OWN_FILES,
    Manifest,
    digest_of,
    serial_at,
    serialized,
    sign,
    verified_manifest,
)
from gslb.config.files.bundle_texts import packed_for_bundle
from gslb.config.files.credentials import LOCKOUT
from gslb.config.files.deploy_keys import (
    KEY_VARIABLE,
    PUBLIC_FILE,
    DeployKey,
    has_public_keys,
    read_public_keys,
)
from gslb.config.files.revisions import AUTHOR_MAX
from gslb.config.files.texts import ConfigTexts, Revision
from gslb.config.requests.changes import reopened
from gslb.config.schema.config import Config
from gslb.control.rollout.bundles.models import BundlePreview
from gslb.control.rollout.commit import Commit, NodeProgress, Standing, Urgency, next_serial
from gslb.control.rollout.models import CandidateState, RegionChanges, RolloutOverview
from gslb.control.rollout.transitions import TRIAL_DEADLINE_S
from gslb.errors import ConfigError, ConfigProblem, GslbError, InvalidBundle
from gslb.model.findings import ConfigFinding, accept_option, parse_names, unaccepted
from gslb.model.identifiers import NodeId, is_region_node
from gslb.tools.init.host_folders import load_without_secrets

ACCEPTED_MAX = 8000  # characters; a manifest also needs room for the names of the nodes
DRY_RUN = "Nothing was changed: this is a dry run."

_cluster_options = together(
    accept_findings_option,
    click.option("--yes", "-y", is_flag=True, help="Don't ask for confirmation."),
    click.option("--dry-run", is_flag=True, help="Show the plan, and change nothing."),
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
        metavar="NAME",
        help="Leave out this edge, region or node, because it is broken; repeatable.",
    ),
    json_option,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Options:
    """The options that both commands have."""

    directory: Path
    urgency: Urgency = Urgency.NORMAL
    accept: Sequence[str] = ()
    yes: bool = False
    dry_run: bool = False
    nodes: Sequence[str] = ()
    without: Sequence[str] = ()

    @property
    def key_path(self) -> Path:
        return deploy_key_path(self.directory)

    @property
    def is_in_folder(self) -> bool:
        """Whether the command has an operator's files, unlike on a node's host."""
        has_key = os.environ.get(KEY_VARIABLE) or os.access(self.key_path, os.F_OK)
        return bool(has_key or find_access(self.directory))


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
        return session.finish(EXIT_ERROR, "\n  ".join([f"gslb: {error}", *problems_of(error)]))


@click.command()
@click.argument("given", type=DIRECTORY, required=False, metavar="[DIR]")
@config_option
@click.option(
    "--skip-canary", is_flag=True, help="Change all nodes at once, and end any other apply."
)
@_cluster_options
def apply(given: Path | None, skip_canary: bool, as_json: bool, **options: Any) -> int:
    """Apply the configuration to the whole cluster.

    DIR is short for --config DIR. In the cluster's folder, you need neither.

    Shows the plan, and asks for confirmation. Then all nodes check the configuration, try it in
    waves, and confirm it. If a node fails or this command ends early, all return to the confirmed
    one. Nodes that are unreachable catch up when they return. Secrets, certificates and GeoIP
    databases stay on the hosts. The files deploy.key and access.json are expected beside DIR; see
    docs/howto/apply.md.

    Exits with 0 if all reachable nodes use the configuration and have saved it. Exits with 1 if
    they don't, or if a change of the regions reaches none of them although the cluster has a Redis.
    Exits with 2 after an error that has kept it from being sent.
    """
    options["directory"] = given or options["directory"]
    chosen = _Options(urgency=Urgency.IMMEDIATE if skip_canary else Urgency.NORMAL, **options)
    return _run(lambda session: _apply(session, chosen), as_json=as_json)


@click.command()
@config_option
@_cluster_options
def rollback(as_json: bool, **options: Any) -> int:
    """Return to the previous confirmed configuration.

    In the cluster's folder, this applies it to all nodes at once. During an apply, it ends that
    instead. On a node's host, without a deploy key, it returns only the nodes of that host, until a
    newer version arrives. To go back further than one step, apply the older files.

    The exit codes are those of `gslb apply`.
    """
    chosen = _Options(urgency=Urgency.ROLLBACK, **options)
    command = _roll_back if chosen.is_in_folder else _roll_back_host
    return _run(lambda session: command(session, chosen), as_json=as_json)


# For the recovery from a compromise


def apply_at_once(
    directory: Path, accept: Sequence[str], tokens: Sequence[str], without: Sequence[str]
) -> None:
    """Do what ``gslb apply --skip-canary --yes`` does, with no way back. Raises `GslbError`."""
    session = RolloutSession(as_json=False, other_tokens=tokens)
    options = _Options(
        directory=directory,
        urgency=Urgency.RECOVERY,
        accept=[*accept, f"{LOCKOUT}/own"],
        yes=True,
        without=without,
    )
    session.say(_apply(session, options))


def confirmed_texts(directory: Path, urls: Sequence[str]) -> dict[str, bytes] | None:
    """Return the texts of the newest confirmed bundle; None unless one of these edges has them."""
    session = RolloutSession(as_json=False)
    options = _Options(directory=directory, nodes=urls)
    with contextlib.suppress(GslbError):
        key = DeployKey.read(options.key_path)
        _connect(session, options)
        confirmed = _confirmed(session, options, key)
        if confirmed is not None and confirmed.digest != OWN_FILES:
            step = replace(confirmed, action="preview")
            return Revision(packed=_previews(session, step, key)[0].packed).unpack()
    return None


# Both commands


def _connect(session: RolloutSession, options: _Options, ignored: Collection[str] = ()) -> None:
    urls = [
        url for node in options.nodes or [""] for url in node_urls(options.directory, node).values()
    ]
    session.connect(urls, [*options.without, *ignored])
    known = {*session.heard, *_unreachable(session.views, session.heard)}
    known |= {NodeId.parse(node).name for node in known}
    if unknown := sorted({*options.without} - known):
        raise GslbError(
            f"--without: the cluster has no {unknown[0]}, but {', '.join(sorted(known))}"
        )


def _unreachable(views: Sequence[RolloutOverview], heard: Collection[str]) -> list[str]:
    """Return the nodes and regions that an edge misses, and that no other one has heard from."""
    missed = {node for view in views for node in view.unreachable}
    # One edge may miss a whole region, of which another knows the nodes.
    return sorted(missed - {*heard, *(NodeId.parse(node).name for node in heard)})


def _confirmed(session: RolloutSession, options: _Options, key: DeployKey) -> Manifest | None:
    """Return the newest confirmation; None unless a key that the operator knows has signed it."""
    folders = options.key_path.parent, options.directory.resolve().parent, options.directory
    keys = [key.public, *(public for folder in folders for public in read_public_keys(folder))]
    newest = max(view.own.newest for view in session.views)
    for view in session.views:
        with contextlib.suppress(InvalidBundle):
            manifest = verified_manifest(view.confirmation, keys, view.cluster)
            if (manifest.version, manifest.action) == (newest, "confirm"):
                return manifest
    return None


def _draft(
    session: RolloutSession,
    options: _Options,
    cluster: str,
    confirmed: Manifest | None,
    **fields: Any,
) -> Manifest:
    """Return the manifest of a new attempt, for its preview."""
    accepted = ",".join(options.accept)
    if len(accepted) > ACCEPTED_MAX:
        raise GslbError("--accept is too long: name only the first parts of some findings")
    return Manifest(
        cluster=cluster,
        version=_next_version(session, options.urgency),
        parent=max(view.own.newest for view in session.views),
        author=client.operator()[:AUTHOR_MAX],
        ancestors=confirmed.history if confirmed else (),
        accepted=tuple(sorted(parse_names(accepted))),
        skip_canary=not options.urgency.has_canary,
        is_rollback=options.urgency is Urgency.ROLLBACK,
        **fields,
    )


def _next_version(session: RolloutSession, urgency: Urgency) -> str:
    highest = max(view.own.highest for view in session.views)
    return f"{next_serial(highest, serial_at(time.time()), urgency)}-{secrets.token_hex(3)}"


def _keyless(config: Config) -> set[str]:
    return {name for name, keys in config.node_keys.items() if not keys}


def _sites(session: RolloutSession, config: Config, options: _Options) -> list[str]:
    """Return the edges and regions with a say: not those that are removed or left without a key."""
    edges = [*config.edges] or sorted(node for node in session.heard if not is_region_node(node))
    excluded = {*_keyless(config), *options.without}
    return [name for name in (*edges, *config.balancers) if name not in excluded]


def _previews(
    session: RolloutSession, manifest: Manifest, key: DeployKey, packed: str = ""
) -> list[BundlePreview]:
    """Let the edges check a bundle. Without texts, only those that have them can."""
    bundle = serialized(sign(manifest, key, packed))
    urls = [
        url for url, view in session.overviews.items() if packed or manifest.digest in view.digests
    ]
    if not urls:
        raise GslbError("no edge has the previous configuration any more: apply the older files")
    if packed:
        previews = [session.preview(url, bundle) for url in urls]
    else:  # a rollback is urgent, and all nodes check it anyway when it is staged
        previews = [_first_preview(session, urls, bundle)]
    is_signed = not packed and manifest.digest != OWN_FILES
    if is_signed and any(digest_of(one.packed) != manifest.digest for one in previews):
        raise GslbError("the files that an edge sent don't match their signature")
    return previews


def _first_preview(session: RolloutSession, urls: Sequence[str], bundle: bytes) -> BundlePreview:
    for url in urls[:-1]:
        with contextlib.suppress(GslbError):
            return session.preview(url, bundle)
    return session.preview(urls[-1], bundle)


def _compare(
    session: RolloutSession, previews: Sequence[BundlePreview], new: Files, key: DeployKey
) -> tuple[Preview, Files | None]:
    """Combine the previews of the edges with a comparison of the files, and return the old ones."""
    notes = (note for one in previews for note in from_node(one.new_notes, one.notes))
    # Each edge has its own sample of clients.
    effects = from_node(previews[0].effects, previews[0].changes)
    preview = Preview(effects=effects, notes=as_remarks(notes))
    # Prefer an edge that hasn't missed a revision.
    url, view = max(session.overviews.items(), key=lambda item: item[1].own.newest)
    try:
        old = files_by_key(session.url(url), view, key, new.texts.directory)
    except GslbError as error:  # this must not stop a rollback
        return replace(preview, uncompared=f"{error}. Use `gslb plan --against FOLDER`"), None
    return preview.with_files(old, new), old


def _show_plan(
    session: RolloutSession,
    manifest: Manifest,
    previews: Sequence[BundlePreview],
    change: Preview,
    own_findings: Sequence[ConfigFinding],
) -> None:
    """Print the changes, and end the command if they have findings."""
    result = session.result
    result.replaces = manifest.parent
    result.settings = list(dict.fromkeys(key for preview in previews for key in preview.settings))
    session.show(
        f"Compared with {_version_name(manifest.parent)}:",
        change.with_keys(result.settings),
        [f"revokes: {name}" for name in _revoked(previews)],
    )

    # Edges have different clients, so their figures for the same finding differ.
    findings = unaccepted([*own_findings, *change.findings], manifest.accepted)
    for preview in previews:
        known = {finding.name for finding in findings}
        findings += [finding for finding in preview.findings if finding.name not in known]
    result.findings = findings
    if findings:
        lines = ["This needs a confirmation:", *(finding.text for finding in findings)]
        advice = _advice(findings, manifest)
        raise Ended(EXIT_ERROR, "\n  ".join(lines) + f"\nNothing was changed. {advice}")


def _version_findings(
    session: RolloutSession, config: Config, options: _Options
) -> list[ConfigFinding]:
    """Return the findings about older nodes that can't check a revision. Emergencies have none."""
    if options.urgency.leaves_nodes_behind:
        return []
    sites = _sites(session, config, options)
    present = {node for node in session.heard if NodeId.parse(node).name in sites}
    present -= {*options.without}
    # A rolling upgrade may have replaced these under other names.
    gone = {node for view in session.views for node in view.stopped if is_region_node(node)}
    remaining = {*config.edges, *config.balancers, *sites} - _keyless(config)
    older = {
        node: version
        for node, version in session.older_nodes().items()
        if NodeId.parse(node).name in remaining and node not in gone - present
    }
    return list(unchecked_findings(present, older))


def _revoked(previews: Sequence[BundlePreview]) -> list[str]:
    return list(dict.fromkeys(name for preview in previews for name in preview.revokes))


def _region_changes(previews: Sequence[BundlePreview]) -> RegionChanges:
    """Merge what the edges have found. One that has missed a revision sees other changes."""
    found = [preview.regions for preview in previews]
    return RegionChanges(
        changed=sorted({name for one in found for name in one.changed}),
        joining=sorted({name for one in found for name in one.joining}),
        leaving=sorted({name for one in found for name in one.leaving}),
        ttl_s=max(one.ttl_s for one in found),
    )


def _advice(findings: Sequence[ConfigFinding], manifest: Manifest) -> str:
    option = accept_option(findings, manifest.accepted)
    return f"If this is intended, repeat the command with\n  {option}"


def _commit(
    session: RolloutSession,
    options: _Options,
    new: Files,
    *,
    manifest: Manifest,
    previews: Sequence[BundlePreview],
    key: DeployKey,
    packed: str = "",
) -> str:
    """Show the plan, carry it out, and return the summary of a success."""
    config = new.config
    change, old = _compare(session, previews, new, key)
    _show_plan(session, manifest, previews, change, _version_findings(session, config, options))
    if options.dry_run:
        return DRY_RUN
    verb = "Roll back" if manifest.is_rollback else "Apply this to"
    session.confirm(f"{verb} the cluster {config.cluster}?", yes=options.yes)

    session.refresh()  # the question may have taken long
    if (running := _running_apply(session)) and options.urgency.has_canary:
        raise Ended(
            EXIT_FAILURE,
            f"Nothing was changed: {running.author} is applying the version {running.version}. "
            f"If that command has died, try again in {TRIAL_DEADLINE_S:g} s.",
        )
    step = replace(
        manifest, version=_next_version(session, options.urgency), key=key.public, action="stage"
    )
    session.result.version = step.version
    session.say(f"Checking version {step.version} on all nodes.")
    readiness = session.probe_before() if options.urgency.has_canary else None
    known = {*session.heard, *_unreachable(session.views, session.heard)}
    commit = Commit(
        step=step,
        step_at=time.monotonic(),
        sites=_sites(session, config, options),
        without=options.without,
        affects_regions=any(preview.affects_regions for preview in previews),
        adds_edges=not config.edges.keys() <= known,
        regions=_region_changes(previews),
        urgency=options.urgency,
        canary_s=config.reload.canary,
        readiness=readiness,
    )
    has_redis = any(view.has_redis for view in session.views)
    views = session.views  # those of edges that fall silent during the commit count, too
    commit = session.drive(commit, key, packed)

    absent = _unreachable(views, commit.nodes)
    absent = [node for node in absent if commit.standing(node) is Standing.ABSENT]
    unreachable = dict.fromkeys(absent, NodeProgress("unreachable"))
    commit = replace(commit, nodes={**commit.nodes, **unreachable})
    session.result.nodes = commit.nodes
    if not commit.has_succeeded:
        text = _failure(session, commit) + _reopened(commit, old, new)
        raise Ended(EXIT_FAILURE, text + _new_holds(views, session.views))
    if commit.affects_regions:
        _require_a_region(views, commit.nodes_in("confirmed"), options, step.version)
    summary = f"All reachable nodes use version {step.version}."
    if names := ", ".join(commit.nodes_in("unreachable", "stopped")):
        outlook = "will catch up on return" if has_redis else "can't catch up without Redis"
        if "cluster-key" in _revoked(previews):
            outlook = "can't catch up until their old key file has the new cluster key"
        summary += f" Unreachable, and {outlook}: {names}."
        if revoked := ", ".join(_revoked(previews)):
            summary += f" Until then, they still trust {revoked}."
    return summary + _new_holds(views, session.views)


def _require_a_region(
    views: Sequence[RolloutOverview], nodes: Collection[str], options: _Options, version: str
) -> None:
    """End the command if only edges are among the `nodes` that use a version.

    One silent region may be down. If all are silent, they more likely serve on without Redis.
    """
    expected = {region for view in views if view.has_redis for region in view.regions}
    expected -= {NodeId.parse(node).name for node in options.without}
    if options.urgency is Urgency.RECOVERY:  # its later steps reconnect the regions
        return
    if expected and not any(map(is_region_node, nodes)):
        raise Ended(
            EXIT_FAILURE,
            f"The edges use version {version}, but no region can be reached. The regions catch up "
            "once they run, and share a Redis with the edges: see "
            "docs/howto/apply.md#if-redis-is-down",
        )


def _failure(session: RolloutSession, commit: Commit) -> str:
    """Return what has gone wrong, and which configuration the nodes use now."""
    step = commit.step
    failed = ", ".join(commit.nodes_in("failed"))
    lost = ", ".join(commit.nodes_in("lost", "waiting"))
    errors = "".join(f"\n  {error}" for error in session.last_errors)
    is_received = any(one.state.newest >= step.version for one in commit.reports.values())
    if step.action == "confirm" and not is_received:
        return (
            f"No node has acknowledged the confirmation of version {step.version}. Unless one has "
            f"received it, all roll back within {TRIAL_DEADLINE_S:g} s. Run the command again.{errors}"
        )
    if step.action == "confirm":
        text = f"Version {step.version} is confirmed, but not known to be in use and saved at "
        text += f"{', '.join(filter(None, [failed, lost]))}."
        if f"{LOCKOUT}/own" in step.accepted and errors:
            return f"{text} Put a valid token into {ACCESS_FILE}, and run `gslb status`."
        return f"{text} See `gslb status`, and apply again.{errors}"

    sentences = [commit.failure, failed and f"Failed on {failed}."]
    if ever_lost := sorted({*commit.lost, *commit.nodes_in("lost", "waiting")}):
        sentences.append(f"Lost contact with {', '.join(ever_lost)}.")
    stuck = [
        node
        for node in commit.nodes
        if commit.reports.get(node) and commit.reports[node].state.version == step.version
    ]
    if not step.nodes:
        sentences.append("Nothing was changed.")
        refusing = [
            node
            for node in commit.nodes_in("failed")
            if (candidate := commit.candidate_at(node)) and not candidate.findings
        ]
        sentences.append(upgrade_advice(refusing, session.older_nodes()) if refusing else "")
    elif lost:
        sentences.append(
            f"Nothing was confirmed: all nodes roll back within {TRIAL_DEADLINE_S:g} s."
        )
    elif stuck:
        sentences.append(f"Nothing was confirmed, but {', '.join(stuck)} can't roll back.")
    else:
        sentences.append(f"All nodes use {_version_name(step.parent)} again.")

    candidates = filter(None, map(commit.candidate_at, commit.reports))
    findings = [ConfigFinding(name, one.reason) for one in candidates for name in one.findings]
    findings += commit.findings
    session.result.findings = findings
    if findings:
        sentences.append(_advice(findings, step))
    return " ".join(filter(None, sentences)) + errors


def _reopened(commit: Commit, old: Files | None, new: Files) -> str:
    """Return a line about the guards that are gone again, if nodes have tried and undone them."""
    is_undone = commit.step.nodes and commit.step.action != "confirm"
    text = reopened(new.config, old.config) if old and is_undone else ""
    return f"\n{text}." if text else ""


def _new_holds(before: Sequence[RolloutOverview], after: Sequence[RolloutOverview]) -> str:
    """Return the lines about failovers during a commit that only an operator can undo."""
    holds = {target for view in after for target in view.holds}
    holds -= {target for view in before for target in view.holds}
    return "".join(
        f"\n{target} has failed over meanwhile. It stays held for manual failback, because the "
        "standby may have taken writes. When its data is up to date, run"
        f"\n  gslb undrain {shlex.quote(target)}"
        for target in sorted(holds)
    )


# gslb apply


def _apply(session: RolloutSession, options: _Options) -> str:
    """Carry out ``gslb apply``, and return the summary of a success."""
    texts = ConfigTexts(options.directory)
    config, errors = _load(texts, options)
    if not options.is_in_folder and not has_public_keys(options.directory):
        raise GslbError(
            f"there is no deploy key {options.key_path}. If the cluster has none, copy the files "
            "to each host and run `gslb reload` there, or add one: see docs/howto/apply.md#reloading"
        )
    packed = packed_for_bundle(texts)
    digest = digest_of(packed)
    key = DeployKey.read(options.key_path)
    _connect(session, options, _keyless(config))
    for warning in postponed_errors(errors, session.older_nodes()) if errors else ():
        session.say(warning)
    if config.edges and any(view.node in config.edges for view in session.views):
        session.leave_out([view.node for view in session.views if view.node not in config.edges])

    confirmed = _confirmed(session, options, key)
    if confirmed is None:
        previous_digest = None if any(view.own.newest for view in session.views) else OWN_FILES
    elif confirmed.digest != digest:
        previous_digest = confirmed.digest
    elif confirmed.key == key.public and _all_use(
        session, confirmed, _sites(session, config, options)
    ):
        session.result.version = confirmed.version
        _require_a_region(session.views, session.heard, options, confirmed.version)
        summary = f"Nothing to change: all reachable nodes use version {confirmed.version}."
        absent = _unreachable(session.views, session.heard)
        return f"{summary} Unreachable: {', '.join(absent)}." if absent else summary
    else:  # it only repairs the nodes that lack these texts
        previous_digest = confirmed.previous_digest

    if confirmed is None and previous_digest is None:
        session.say(
            f"warning: this change can't be rolled back, because no key in your {PUBLIC_FILE} has "
            "signed the last one"
        )
    manifest = _draft(
        session,
        options,
        config.cluster,
        confirmed,
        digest=digest,
        previous_digest=None if options.urgency is Urgency.RECOVERY else previous_digest,
    )
    previews = _previews(session, manifest, key, packed)
    new = Files(texts, config)
    return _commit(
        session, options, new, manifest=manifest, previews=previews, key=key, packed=packed
    )


def _load(texts: ConfigTexts, options: _Options) -> tuple[Config, Sequence[ConfigProblem]]:
    """Return the configuration, and the errors that count only if all nodes know their remedy."""
    try:
        # A recovery revokes stolen keys, which must not wait for other corrections.
        return load_without_secrets(texts, strict=options.urgency is not Urgency.RECOVERY), ()
    except ConfigError as error:
        if not all(problem.remedy_version for problem in error.problems):
            raise
        return load_without_secrets(texts), error.problems


def _all_use(session: RolloutSession, confirmed: Manifest, sites: Collection[str]) -> bool:
    states = [one.state for node, one in session.heard.items() if NodeId.parse(node).name in sites]
    is_used = all(state.version == state.confirmed == confirmed.version for state in states)
    is_saved = not any(state.unsaved for state in states)
    return is_used and is_saved and not _running_apply(session)


def _running_apply(session: RolloutSession) -> CandidateState | None:
    """Only the edges count, so that a compromised region can't change what a rollback does."""
    candidates = filter(None, (view.own.candidate for view in session.views))
    return next((one for one in candidates if one.is_leased and one.phase != "ended"), None)


# gslb rollback


def _roll_back(session: RolloutSession, options: _Options) -> str:
    """Apply the previous confirmed revision, and return the summary of a success."""
    _connect(session, options)
    key = DeployKey.read(options.key_path)
    confirmed = _confirmed(session, options, key)
    if confirmed is None and any(view.own.newest for view in session.views):
        raise GslbError(
            "you don't have the key that has signed the last change: apply the older files"
        )

    if (running := _running_apply(session)) and not running.is_rollback:
        session.say("An apply is running. This ends it, and keeps the confirmed configuration.")
        digest = confirmed.digest if confirmed else OWN_FILES
        previous_digest = confirmed.previous_digest if confirmed else None
    elif confirmed is None:
        raise GslbError(
            "nothing was applied yet: after a reload, run `sudo gslb rollback` on each host"
        )
    elif confirmed.previous_digest is not None:
        digest, previous_digest = confirmed.previous_digest, None
    elif not confirmed.is_rollback:
        raise GslbError(
            f"the version {confirmed.version} can't be rolled back: apply the older files"
        )
    elif _all_use(session, confirmed, [NodeId.parse(node).name for node in session.heard]):
        _require_a_region(session.views, session.heard, options, confirmed.version)
        return (
            "Nothing to change: the last change was a rollback. To go further, apply older files."
        )
    else:  # it only repairs the nodes that have missed that rollback
        digest, previous_digest = confirmed.digest, None

    manifest = _draft(
        session,
        options,
        session.views[0].cluster,
        confirmed,
        digest=digest,
        previous_digest=previous_digest,
    )
    previews = _previews(session, manifest, key)
    texts = ConfigTexts(options.directory, Revision(packed=previews[0].packed).unpack())
    new = Files(texts, load_without_secrets(texts))
    summary = _commit(session, options, new, manifest=manifest, previews=previews, key=key)
    return summary if options.dry_run else f"{summary} Undo the change in your files, too."


def _roll_back_host(session: RolloutSession, options: _Options) -> str:
    """Roll back the nodes of this host, and return the summary of a success."""
    query = {"accept": ",".join(options.accept), "author": client.operator()}
    given = [host_urls(options.directory, node) for node in options.nodes or [""]]
    session.connect([url for urls in given for url in urls.values()])
    urls = {view.node: session.url(text) for text, view in session.overviews.items()}
    session.say("Without a deploy key, this rolls back only the nodes of this host.")
    for name, url in urls.items():
        preview = client.request(
            url, "/rollback", ReloadPreview, method="POST", dry_run="yes", **query
        )
        if not preview.allowed:
            raise GslbError("\n  ".join([f"{name}: nothing was changed:", *preview.problems]))
        change = Preview(effects=from_node(preview.effects, preview.changes))
        try:
            old = files_on_host(url, "active", options.directory)
            change = change.with_files(old, files_on_host(url, "rollback", options.directory))
        except GslbError as error:  # this must not stop a rollback
            change = replace(change, uncompared=str(error))
        session.result.settings = list(dict.fromkeys([*session.result.settings, *preview.settings]))
        session.show(f"{name}:", change.with_keys(preview.settings))
    if options.dry_run:
        return DRY_RUN
    session.confirm("Roll back?", yes=options.yes)

    for name, url in urls.items():
        before = session.heard[name].state
        client.request(
            url, "/rollback", ReloadResult, method="POST", timeout_s=TRIAL_DEADLINE_S, **query
        )
        state = wait_for_trial(name, url)
        if state.version == before.version:
            raise Ended(EXIT_FAILURE, f"{name}: {state.refused}")
        session.result.version = state.version
    return (
        f"Rolled back {', '.join(urls)}, until a newer version arrives or the files are reloaded."
    )
