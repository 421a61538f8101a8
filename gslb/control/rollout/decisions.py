"""Decides what a reload or a rollback does with the versions of the configuration.

canary.py decides when a node may follow the others, and component.py carries both out.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace

from gslb.config.files.accepted import Accepted, Rollback
from gslb.config.files.bundle import bundle_version, manifest_of
from gslb.config.files.texts import PackedTexts
from gslb.config.schema.config import Config
from gslb.errors import ACCEPT_HINT, ConfigProblem


@dataclass(frozen=True, slots=True)
class ReloadRequest:
    """The options of an operator's reload.

    Attributes:
        accept: Apply the configuration, however much it changes for clients.
        skip_canary: Apply it without a canary on another node.
        author: The operator.
        catches_up_with: A bundle that other nodes use, after this one has missed some. Its impact
            on clients was checked step by step, so the sum of the steps needs no confirmation.
    """

    accept: bool = False
    skip_canary: bool = False
    author: str = ""
    catches_up_with: str = ""


# Reloads


def canary_order(config: Config, role: str) -> tuple[str, ...]:
    """Return the edges, or the regions that have nodes, in the order of the configuration."""
    return tuple(config.edges if role == "edge" else config.balancers)


def needs_canary(config: Config, role: str, *, has_shared_store: bool) -> bool:
    """Return whether a new configuration goes through a canary.

    Edges always use one: without a shared store, they follow the first edge by the clock.
    """
    return bool(config.reload.canary) and (role == "edge" or has_shared_store)


def signed_request(bundle: PackedTexts) -> ReloadRequest:
    """Return the options that the author of a bundle has signed."""
    manifest = manifest_of(bundle.manifest)
    return ReloadRequest(manifest.accept, manifest.skip_canary, manifest.author)


def is_rolled_back(accepted: Accepted, version: str) -> bool:
    """Return whether an operator has rolled back this version, and it is no longer in use."""
    return version != accepted.current.version and version == accepted.rollback.version


def after_reload(
    accepted: Accepted, texts: PackedTexts, now_ms: int, *, confirmed: bool
) -> Accepted:
    """Return `accepted` with `texts` in use. A confirmation lifts an earlier rollback of them."""
    previous = accepted.previous
    accepted = accepted.using(texts)
    # A bundle that has only reached this node isn't the one to which the cluster rolls back.
    if texts.manifest and previous.version:
        replaced = manifest_of(texts.manifest).replaces
        if replaced == bundle_version(previous) != bundle_version(accepted.previous):
            accepted = replace(accepted, previous=previous)
    if confirmed and accepted.rollback.version == texts.version:
        accepted = replace(accepted, rollback=new_rollback(accepted, "", "", now_ms))
    if confirmed and accepted.auto_rolled_back == texts.version:
        accepted = replace(accepted, auto_rolled_back="")
    return accepted


def canary_problems(
    *, process_lost: bool, workers: Iterable[str], servers: str, became_isolated: bool
) -> Iterator[str]:
    """Yield why other nodes must not follow this one to its configuration, the worst first.

    Args:
        process_lost: A process has died or hung since the configuration was applied.
        workers: The problems of workers that are behind control.
        servers: Which clients have lost their last server; "" if none.
        became_isolated: This edge reaches no region, and did before the configuration was applied.
    """
    if process_lost:
        yield "a process crashed or hung"
    yield from workers
    if servers:
        yield servers
    if became_isolated:
        yield "it sees no region up"


# Rollbacks


def new_rollback(accepted: Accepted, version: str, author: str, now_ms: int) -> Rollback:
    """Return a rollback that is newer than the last one, even if the clock was set back."""
    return Rollback(version, max(now_ms, accepted.rollback.at_ms + 1), author)


def requested_rollback(
    accepted: Accepted, pending: str, author: str, now_ms: int
) -> Rollback | None:
    """Return the rollback that an operator requests; None if there is no previous version.

    A second rollback repeats the first one.

    Args:
        accepted: The versions of this node.
        pending: The version that waits for its canary, which is dropped instead; "" if none.
        author: The operator.
        now_ms: The time on the node's clock.
    """
    if pending:
        return new_rollback(accepted, pending, author, now_ms)
    if not accepted.previous.version:
        return None
    if accepted.current != accepted.previous:
        return new_rollback(accepted, accepted.current.version, author, now_ms)
    if accepted.auto_rolled_back:  # this node has rolled back by itself; now the others must, too
        return new_rollback(accepted, accepted.auto_rolled_back, author, now_ms)
    return accepted.rollback


def supersedes(rollback: Rollback, other: Rollback, newest_bundle: str) -> bool:
    """Return whether a node keeps and reports `rollback` instead of `other`.

    The later one wins, unless only one is about the newest bundle: an edge that was cut off may
    have rolled back an older bundle since.
    """
    if newest_bundle and (rollback.version == newest_bundle) != (other.version == newest_bundle):
        return rollback.version == newest_bundle
    return rollback.at_ms > other.at_ms


def must_roll_back(accepted: Accepted, pending: str, rollback: Rollback) -> bool:
    """Return whether a rollback from another node is about the active or the pending version."""
    if pending and pending == rollback.version:
        return True
    return accepted.current.version == rollback.version and bool(accepted.previous.version)


# Errors


def rolled_back_error(directory: str, rollback: Rollback) -> ConfigProblem:
    """Return the error for a configuration that an operator has rolled back."""
    author = rollback.author or "an operator"
    text = f"{author} has rolled back this configuration, but the files still have it"
    remedy = f"restore the previous files, or {ACCEPT_HINT}"
    return ConfigProblem(directory, 0, "", text, remedy)


def servers_lost_error(directory: str) -> ConfigProblem:
    """Return the error for a configuration with which clients have lost their servers before."""
    text = "this node has rolled back this configuration, because its servers were down with it"
    return ConfigProblem(directory, 0, "", text, f"change it, or {ACCEPT_HINT}")


def no_bundle_error(directory: str) -> ConfigProblem:
    """Return the error for a rollback after the key of the newest bundle was removed."""
    text = "the last bundle was signed with a key that is no longer trusted"
    return ConfigProblem(directory, 0, "", text, "run `gslb apply` with the intended configuration")


def no_previous_error(directory: str) -> ConfigProblem:
    """Return the error for a rollback without a previous configuration."""
    remedy = "restore the previous files, and run `gslb reload --accept`"
    return ConfigProblem(directory, 0, "", "this node has no previous configuration", remedy)
