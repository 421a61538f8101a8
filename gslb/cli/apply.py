"""``gslb apply`` and ``gslb rollback``: change the configuration of a whole cluster."""

from __future__ import annotations

import secrets
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, TypeVar

import click

from gslb.admin import client
from gslb.admin.access_file import ACCESS_FILE, Access
from gslb.admin.reload_responses import ReloadPreview, ReloadResult
from gslb.cli.answers import EXIT_ERROR, EXIT_FAILURE, EXIT_OK
from gslb.cli.cluster import (
    find_access,
    node_urls,
)
from gslb.cli.options import DIRECTORY, FILE, duration, json_option, own_config_option, together
from gslb.cli.reload import problems_of
from gslb.common import json_documents
from gslb.config.compile.plan import compile_plan
from gslb.config.files.accepted import AUTHOR_MAX
from gslb.config.files.bundle import Manifest, digest_of, manifest_of, serial_at, serialized, sign
from gslb.config.files.bundle_texts import packed_for_bundle
from gslb.config.files.deploy_keys import PRIVATE_FILE, DeployKey
from gslb.config.files.source import KeyChecks
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load
from gslb.config.schema.config import Config
from gslb.control.rollout.bundles.decisions import next_serial, version_in_use
from gslb.control.rollout.bundles.models import BundleOverview, BundlePreview
from gslb.control.rollout.bundles.progress import (
    NodeProgress,
    cluster_progress,
    heard_within,
    newest_manifest,
    node_states,
)
from gslb.errors import ConfigError, GslbError

T = TypeVar("T")

POLL_S = 0.5
UPLOAD_MAX_S = 180.0  # a node compiles a large zone for the plan
START_MAX_S = 10.0  # for a node that has just started to hear from the others
ROLL_CALL_MAX_S = 6.0  # a node that sends no report in this time was down before the apply
SURVIVAL_S = 1.0  # after the rollout, each node must still report this much later
RECONNECT_MAX_S = 30.0  # if no node responds, this host may have lost its network
ARRIVAL_MAX_S = 10.0  # a bundle that no node knows after this time was lost on its way
CONFLICT = 409
NO_IMPACT = "no client moves, and every name keeps its answers"
# These concern one node, so a change is still sent to the others.
NODE_ERRORS = (client.NodeRefused, client.NodeUnreachable, client.InvalidResponse)


@dataclass(slots=True)
class ApplyResult:
    """What a command has done. With ``--json``, these fields are its output.

    Attributes:
        ok: Whether all reachable nodes use the configuration, or a dry run has found no error.
        summary: The outcome in a sentence.
        version: The bundle that was applied or rolled back.
        replaces: The version before it; "" for the nodes' files.
        settings: The keys whose values change.
        changes: What changes for clients.
        nodes: The last state of each node.
    """

    ok: bool = False
    summary: str = ""
    version: str = ""
    replaces: str = ""
    settings: Sequence[str] = ()
    changes: Sequence[str] = ()
    nodes: Mapping[str, NodeProgress] = field(default_factory=dict)


class _Ended(Exception):
    """Ends a command with an exit code and a summary."""

    def __init__(self, code: int, summary: str) -> None:
        self.code = code
        super().__init__(summary)


class _Session:
    """One run of a command: its nodes, its output and its result."""

    def __init__(self, *, as_json: bool) -> None:
        self._as_json = as_json
        self._access = Access({})
        self._names: dict[str, str] = {}  # of the nodes, by URL
        self._began = time.monotonic()
        self._reached: set[str] = set()  # the nodes that have been alive since then
        self.result = ApplyResult()
        self.overviews: dict[str, BundleOverview] = {}  # by URL, of the nodes that respond

    def say(self, text: str) -> None:
        click.echo(text, err=self._as_json)

    def finish(self, code: int, summary: str) -> int:
        """Print the outcome, and return the exit code."""
        self.result.ok = code == EXIT_OK
        self.result.summary = summary
        if self._as_json:
            click.echo(json_documents.dumps(self.result, indent=2))
        else:
            click.echo(summary, err=code != EXIT_OK)
        return code

    def confirm(self, question: str, *, yes: bool) -> None:
        """End the command unless the operator agrees."""
        if yes:
            return
        click.echo(f"{question} [y/N] ", nl=False, err=True)
        answer = sys.stdin.readline()
        if not answer:
            raise _Ended(EXIT_ERROR, "\nNothing was changed: without a terminal, add --yes.")
        if answer.strip().lower() not in {"y", "yes"}:
            raise _Ended(EXIT_FAILURE, "Nothing was changed.")

    # Requests

    def request(self, url: str, path: str, response_type: type[T], **options: Any) -> T:
        access = self._access
        return client.request(
            url, path, response_type, token=access.token, fingerprint=access.nodes[url], **options
        )

    def post(self, url: str, path: str, response_type: type[T], **options: Any) -> T:
        """Send a change or a dry run. A refusal names the node."""
        try:
            return self.request(
                url, path, response_type, method="POST", timeout_s=UPLOAD_MAX_S, **options
            )
        except client.NodeRefused as error:
            lines = [f"{self._names[url]}: {error}", *problems_of(error)]
            raise client.NodeRefused("\n  ".join(lines), error.status, error.body) from None

    def preview(self, url: str, path: str, response_type: type[T], **options: Any) -> T:
        """Send a dry run. Its failure ends the command, and says how to get past this node."""
        try:
            return self.post(url, path, response_type, dry_run="yes", **options)
        except NODE_ERRORS as error:
            lines = [str(error), "Nothing was changed."]
            if len(self.overviews) > 1:
                lines.append(f"If {self._names[url]} itself is broken, add `--without {url}`.")
            raise GslbError("\n".join(lines)) from None

    def connect(self, access: Access) -> None:
        """Find the nodes that respond. Raises `GslbError` if none does."""
        self._access = access
        deadline = time.monotonic() + START_MAX_S
        errors = self.poll(list(access.nodes))
        while self._is_starting and time.monotonic() < deadline:
            time.sleep(POLL_S)
            errors |= self.poll(list(self.overviews))
        if not self.overviews:
            raise GslbError("\n".join(map(str, errors.values())))
        self._names = {url: view.node for url, view in self.overviews.items()}
        for error in errors.values():
            if not (isinstance(error, client.NodeUnreachable) and error.is_refused):
                self.say(f"warning: {error}")

    def poll(self, urls: Sequence[str]) -> dict[str, GslbError]:
        """Replace `overviews` with the current ones of these nodes, and return the errors."""
        errors: dict[str, GslbError] = {}
        self.overviews = {}
        elapsed_s = time.monotonic() - self._began
        for url in urls:
            try:
                self.overviews[url] = self.request(url, "/bundle", BundleOverview)
            except client.NodeRefused as error:
                errors[url] = GslbError(f"{url}: {error}")
            except (client.NodeUnreachable, client.InvalidResponse) as error:
                errors[url] = error
        self._reached |= heard_within(self.views, elapsed_s)
        return errors

    def roll_call(self) -> None:
        """Find out which nodes are alive now. If one of them disappears later, the command fails."""
        self._began = time.monotonic()
        self._reached = set()
        overviews = self.overviews
        listed = node_states(self.views).keys()
        while listed - self._reached and time.monotonic() < self._began + ROLL_CALL_MAX_S:
            time.sleep(POLL_S)
            self.poll(list(self.overviews))
        self.overviews = overviews  # a node that has missed one request still gets the bundle

    @property
    def views(self) -> list[BundleOverview]:
        return list(self.overviews.values())

    @property
    def _is_starting(self) -> bool:
        return any(view.is_starting for view in self.views)

    # The rollout

    def follow(self, bundle: Manifest, timeout_s: float, *, is_rollback: bool) -> str:
        """Print the progress of the nodes until all reachable ones are done.

        Returns:
            A sentence about the unreachable nodes, or "".
        """
        began = responded_at = time.monotonic()
        urls = list(self.overviews)
        finished_at = None
        while True:
            polled_at = time.monotonic()
            self.poll(urls)
            if self.overviews:
                responded_at = polled_at
            is_reconnecting = not self.overviews and polled_at < responded_at + RECONNECT_MAX_S
            self._show(
                cluster_progress(self.views, bundle, is_rollback=is_rollback, reached=self._reached)
            )
            self.check_still_newest(bundle, is_rollback=is_rollback)
            if polled_at > began + ARRIVAL_MAX_S:
                self._check_arrived(bundle)
            if self._nodes("waiting") or self._is_starting or is_reconnecting:
                finished_at = None
            elif finished_at is None:
                finished_at = time.monotonic()
            # The configuration may kill a node just after that has reported success.
            elif self._have_all_reported(polled_at - finished_at - SURVIVAL_S):
                break
            if time.monotonic() >= began + timeout_s:
                waiting = self._nodes("waiting") or "the next report of each node"
                raise _Ended(
                    EXIT_FAILURE,
                    f"Still waiting for {waiting} after {timeout_s:g} s. The nodes continue "
                    "without this command.",
                )
            time.sleep(POLL_S)
        self._check_outcome(is_rollback=is_rollback)
        unreachable = self._nodes("unreachable")
        if unreachable and not any(view.has_redis for view in self.views):
            return f" Unreachable, and can't catch up without Redis: {unreachable}."
        return unreachable and f" Unreachable, and will catch up on return: {unreachable}."

    def _check_arrived(self, bundle: Manifest) -> None:
        """End the command if no node has the bundle, as after an upload without a response."""
        if self.views and all(view.highest < bundle.version for view in self.views):
            raise _Ended(
                EXIT_FAILURE,
                f"No node that responds has received the version {bundle.version}. Try again.",
            )

    def _have_all_reported(self, within_s: float) -> bool:
        return within_s > 0 and node_states(self.views).keys() <= heard_within(self.views, within_s)

    def _check_outcome(self, *, is_rollback: bool) -> None:
        """End the command if a node has refused the change, or has disappeared during it."""
        sentences = []
        if lost := self._nodes("lost"):
            sentences.append(f"Lost contact with {lost}; this change may be the cause.")
        if failed := self._nodes("failed"):
            unchanged = "" if is_rollback else ", where nothing has changed"
            sentences.append(f"Failed on {failed}{unchanged}.")
        if sentences and not is_rollback:
            sentences.append("Correct this and apply again, or run `gslb rollback`.")
        if sentences:
            raise _Ended(EXIT_FAILURE, " ".join(sentences))

    def check_still_newest(self, bundle: Manifest, *, is_rollback: bool) -> None:
        """End the command if another operator has replaced the bundle, or rolled it back."""
        newest = newest_manifest(self.views)
        if newest is not None and newest.version > bundle.version:
            raise _Ended(
                EXIT_FAILURE,
                f"{newest.author} has applied the version {newest.version} meanwhile, which all "
                "nodes use instead.",
            )
        own_states = [view.nodes[view.node] for view in self.views if view.node in view.nodes]
        if not is_rollback and any(
            state.newest == bundle.version and state.rolled_back for state in own_states
        ):
            raise _Ended(EXIT_FAILURE, "An operator has rolled back this version meanwhile.")

    def _nodes(self, state: str) -> str:
        return ", ".join(node for node, now in self.result.nodes.items() if now.state == state)

    def _show(self, nodes: Mapping[str, NodeProgress]) -> None:
        """Print a line for each node whose state has changed."""
        for node, progress in nodes.items():
            if progress in (self.result.nodes.get(node), NodeProgress("waiting")):
                continue
            text = f"{progress.state}: {progress.detail}" if progress.detail else progress.state
            if progress.needs_restart:
                text += f"; needs `gslb restart` for {', '.join(progress.needs_restart)}"
            self.say(f"{node}: {text}")
        self.result.nodes = nodes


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
        "--access",
        "access_file",
        type=FILE,
        envvar="GSLB_ACCESS_FILE",
        help=f"The file with the URLs of the edges and a token [default: {ACCESS_FILE}].",
    ),
    click.option(
        "--node",
        "nodes",
        multiple=True,
        metavar="URL",
        help="The admin URL of an edge, in place of that file; repeatable.",
    ),
    click.option(
        "--without",
        multiple=True,
        metavar="URL",
        help="Don't talk to this edge, because it is broken; repeatable.",
    ),
    json_option,
)


def _find_access(nodes: Sequence[str], file: Path | None, folder: Path) -> Access | None:
    """Return the access that the options name, or else that of the file in ``folder``."""
    if nodes:
        return Access(dict.fromkeys(nodes, ""))
    if file is None and (folder / ACCESS_FILE).exists():
        file = folder / ACCESS_FILE
    return None if file is None else Access.read(file)


def _without(access: Access, urls: Sequence[str]) -> Access:
    """Return the access to the other nodes. Raises `GslbError`."""
    others = {url: fingerprint for url, fingerprint in access.nodes.items() if url not in urls}
    if not others or not access.nodes.keys() >= set(urls):
        raise GslbError(f"--without must name some, but not all, of {', '.join(access.nodes)}")
    return replace(access, nodes=others)


def _version_name(version: str) -> str:
    return f"version {version}" if version else "the files on the hosts"


def _run(command: Callable[[_Session], str], *, as_json: bool) -> int:
    """Print the summary that a command returns, or why it has failed, and return the exit code."""
    session = _Session(as_json=as_json)
    try:
        return session.finish(EXIT_OK, command(session))
    except _Ended as ended:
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
    envvar="GSLB_DEPLOY_KEY_FILE",
    help=f"The file with the private deploy key [default: {PRIVATE_FILE} beside DIR].",
)
@click.option("--accept", is_flag=True, help="Accept a large impact on clients.")
@click.option("--skip-canary", is_flag=True, help="Apply it on all nodes at once.")
@_cluster_options
def apply(directory: Path, key_file: Path | None, as_json: bool, **options: Any) -> int:
    """Apply the configuration in DIR to the whole cluster.

    Shows the plan, asks for confirmation, signs the configuration with the deploy key, and follows
    its canary rollout. Nodes that are unreachable catch up when they return. Secrets, certificates
    and GeoIP databases stay on the hosts. The files deploy.key and access.json are expected beside
    DIR; see docs/howto/apply.md.

    Exits with 0 if all reachable nodes use the configuration. Exits with 1 if one of them doesn't,
    a node disappears during the rollout, or another apply has won. Exits with 2 after an error that
    has kept it from being sent.
    """
    return _run(lambda session: _apply(session, directory, key_file, **options), as_json=as_json)


def _apply(  # noqa: PLR0913 - the options of the command
    session: _Session,
    directory: Path,
    key_file: Path | None,
    *,
    accept: bool,
    skip_canary: bool,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    author: str | None,
    access_file: Path | None,
    nodes: Sequence[str],
    without: Sequence[str],
) -> str:
    """Carry out ``gslb apply``, and return the summary of a success."""
    config, packed = _load(directory)
    folder = directory.resolve().parent
    key = DeployKey.read(key_file or folder / PRIVATE_FILE)
    access = _find_access(nodes, access_file, folder)
    access = access or Access(dict.fromkeys(map(str, node_urls(directory, None).values()), ""))
    session.connect(_without(access, without))

    if (active := _already_in_use(session.views, packed, key)) is not None:
        session.result.version = active.version
        others = session.follow(active, timeout_s, is_rollback=False)
        return f"Nothing to change: all reachable nodes use version {active.version}.{others}"

    highest = max(view.highest for view in session.views)
    manifest = Manifest(
        cluster=config.cluster,
        version=_next_version(highest),
        replaces=version_in_use(state.uses for state in node_states(session.views).values()),
        author=(author or client.operator())[:AUTHOR_MAX],
        accept=accept,
        skip_canary=skip_canary,
    )
    _show_plan(session, manifest, serialized(sign(manifest, packed, key, preview=True)))
    if dry_run:
        return "Nothing was changed: this is a dry run."
    session.confirm(f"Apply this to the cluster {config.cluster}?", yes=yes)

    session.roll_call()
    bundle = sign(replace(manifest, version=_next_version(highest)), packed, key)
    session.result.version = bundle.version
    _send(session, serialized(bundle), bundle.version, highest)
    session.say(f"Sent version {bundle.version}.")
    others = session.follow(manifest_of(bundle.manifest), timeout_s, is_rollback=False)
    return f"All reachable nodes use version {bundle.version}.{others}"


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
    views: Sequence[BundleOverview], packed: str, key: DeployKey
) -> Manifest | None:
    """Return the newest bundle if it has these texts and this key, and all nodes use it."""
    newest = newest_manifest(views)
    if newest is None or (newest.digest, newest.key) != (digest_of(packed), key.public):
        return None
    is_used = all(state.uses == newest.version for state in node_states(views).values())
    return newest if is_used else None


def _show_plan(session: _Session, manifest: Manifest, preview_bundle: bytes) -> None:
    """Let each node that responds check a bundle, and print what it would change."""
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
    for line in result.changes or [NO_IMPACT]:
        session.say(f"  {line}")

    for view, preview in zip(session.views, previews, strict=True):
        if preview.needs_confirmation and not manifest.accept:
            lines = [f"{view.node} needs a confirmation:", *preview.needs_confirmation]
            text = "\n  ".join(lines) + "\nNothing was changed. If this is intended, add --accept."
            raise _Ended(EXIT_ERROR, text)


def _send(session: _Session, data: bytes, version: str, highest: str) -> None:
    """Send a bundle to all nodes that respond, so that they get it even without Redis.

    The first node that answers decides between two commands that run at once.
    """
    errors = []
    after = highest
    for url in session.overviews:
        try:
            session.post(url, "/bundle", BundleOverview, body=data, after=after)
        except NODE_ERRORS as error:
            is_conflict = isinstance(error, client.NodeRefused) and error.status == CONFLICT
            if is_conflict and after != version:
                raise _Ended(EXIT_FAILURE, f"{error}. Nothing was changed.") from None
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
    """Undo the last `gslb apply`, on all nodes.

    The nodes return to the configuration that it has replaced, without a canary. This needs no
    deploy key. A second rollback changes nothing: to go back further, apply the older files.

    It reads access.json in this directory. On an edge's host, it needs no such file. The exit codes
    are those of `gslb apply`.
    """
    return _run(lambda session: _roll_back(session, directory, **options), as_json=as_json)


def _roll_back(
    session: _Session,
    directory: Path,
    *,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    author: str | None,
    access_file: Path | None,
    nodes: Sequence[str],
    without: Sequence[str],
) -> str:
    """Carry out ``gslb rollback``, and return the summary of a success."""
    access = _find_access(nodes, access_file, Path())
    access = access or find_access(directory)
    access = access or Access(dict.fromkeys(map(str, node_urls(directory, None).values()), ""))
    session.connect(_without(access, without))
    newest = newest_manifest(session.views)
    if newest is None:
        raise GslbError(
            "there is no `gslb apply` to undo; for nodes that use files, run `gslb reload --rollback`"
        )
    session.result.version = newest.version
    session.result.replaces = newest.replaces
    target = _version_name(newest.replaces)
    urls = [url for url, view in session.overviews.items() if view.newest == newest]

    session.say(f"From version {newest.version} of {newest.author} back to {target}:")
    preview = session.preview(urls[0], "/reload/rollback", ReloadPreview)
    session.result.changes = preview.changes
    lines = [*preview.problems, *preview.changes]
    for line in lines or [NO_IMPACT]:
        session.say(f"  {line}")
    if dry_run:
        return "Nothing was changed: this is a dry run."
    session.confirm("Roll back?", yes=yes)

    # A node undoes the newest bundle, which must still be the one that the operator has seen.
    session.poll(list(session.overviews))
    session.check_still_newest(newest, is_rollback=True)
    errors = []
    for url in urls:
        try:
            session.post(url, "/reload/rollback", ReloadResult, author=author or client.operator())
        except NODE_ERRORS as error:
            errors.append(error)
    if len(errors) == len(urls):
        raise errors[0]
    others = session.follow(newest, timeout_s, is_rollback=True)
    return f"All reachable nodes use {target}.{others}"
