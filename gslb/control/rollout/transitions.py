"""The states of a node in a confirmed commit (RFC 6241, 8.4). commit.py has the command's side.

               stage                   try                     confirm
    confirmed ──────► checking ─► staged ──► trying ─► passed ────────► confirmed
                         └──────────┴──────────┴─────────┴─► ended: back at the confirmed revision

A candidate ends if it fails, if the command aborts, if its trial deadline passes, or if the node
stops. A reload, a local rollback and catching up begin at "trying", and the node confirms them itself.

For example, a node has confirmed version 7, and an operator applies version 8. On "stage", the node
checks 8, and keeps serving with 7. When a "try" names this node, it switches to 8, and later passes
its trial. Then one of these happens:

- "confirm" arrives. Version 8 is now confirmed, and 7 is kept for a rollback.
- Nothing arrives for 30 s, perhaps because 8 has cut the node off. It returns to 7. If it later hears
  that 8 was confirmed all the same, it catches up.

__init__.py defines the terms, and config/files/revisions.py the fields of the state.
Steps may be lost, repeated, or arrive in any order. component.py makes the node follow the result.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from gslb.config.files.bundle import OWN_FILES, Manifest, manifest_of, signed_digest
from gslb.config.files.revisions import NOTHING, CandidateRevision, Declined, Revisions
from gslb.config.files.texts import Revision
from gslb.model.identifiers import is_region_node

TRIAL_DEADLINE_S = 30.0  # from the last new message of `gslb apply`


class TrialDeadline(NamedTuple):
    """The last message of an attempt, and when the attempt ends without another one."""

    version: str = ""
    counter: int = 0
    until: float = 0.0


# The steps of `gslb apply`


def received(revisions: Revisions, step: Revision, node: str) -> Revisions:
    """Return the state of a node after a step whose signature was verified."""
    manifest = manifest_of(step.manifest)
    if manifest.action == "preview":
        return revisions
    if manifest.action == "confirm":
        return _after_confirmation(revisions, step)

    pending = revisions.pending
    if pending is None or pending.version != step.version:
        return _after_other_attempt(revisions, step)
    if manifest.action == "abort" and pending.is_from_apply:
        reason = "`gslb apply` was aborted"
        return ended(updated(revisions, step.version, is_aborted=True), step.version, reason)
    if manifest.action == "try" and pending.joins:
        edges = {*pending.edges, *(one for one in manifest.nodes if not is_region_node(one))}
        revisions = updated(revisions, step.version, edges=tuple(sorted(edges)))
    if manifest.action == "try" and node in manifest.nodes and pending.phase == "staged":
        return updated(revisions, step.version, phase="trying")
    return revisions


def _after_other_attempt(revisions: Revisions, step: Revision) -> Revisions:
    """Take a step that isn't about the node's candidate. Only "stage" can begin a new one."""
    manifest = manifest_of(step.manifest)
    is_busy = revisions.pending is not None and not manifest.skip_canary
    # Ignore an old attempt. Also ignore a new one during a trial of the node's own, such as a reload,
    # but don't record it in `highest`: the command repeats its step, which is taken after that trial.
    if step.version <= revisions.highest or (is_busy and not revisions.is_from_apply):
        return revisions

    revisions = replace(revisions, highest=step.version)
    if is_busy or manifest.action != "stage":
        return revisions
    candidate = CandidateRevision(
        revision=step, kind="apply", phase="checking", author=manifest.author
    )
    return _unless_superseded(replace(revisions, candidate=candidate))


def _unless_superseded(revisions: Revisions) -> Revisions:
    """End a candidate whose operator hasn't seen the newest confirmed revision."""
    pending = revisions.pending
    newest = revisions.newest
    if pending is None or not pending.is_from_apply or not newest.manifest:
        return revisions
    if manifest_of(pending.revision.manifest).parent >= newest.version:
        return revisions
    author = manifest_of(newest.manifest).author
    reason = f"{author} has applied the version {newest.version} meanwhile"
    return ended(revisions, pending.version, reason)


def _after_confirmation(revisions: Revisions, step: Revision) -> Revisions:
    known = revisions.newest
    if step.version < known.version or (step.version == known.version and known.manifest):
        return revisions
    highest = max(revisions.highest, step.version)
    overruled = _overruled(manifest_of(step.manifest), known) or ""  # as in the state file
    revisions = replace(revisions, newest=step, highest=highest, overruled=overruled)

    candidate = revisions.candidate
    if step.version == revisions.confirmed.version:
        # The node already uses it. `with_keys` had dropped its manifest, and the key is back.
        return revisions
    if candidate is None or candidate.version != step.version:
        return _unless_superseded(revisions)
    signed = replace(step, packed=candidate.revision.packed)
    if revisions.on_trial:
        return _confirmed(revisions, replace(candidate, revision=signed))
    # The confirmation decides, even if the trial deadline has passed. The node catches up.
    return replace(revisions, newest=signed, candidate=None)


def _overruled(winner: Manifest, known: Revision) -> str | None:
    """Describe the loss of the confirmed revision `known`, if `winner` isn't based on it.

    That happens if operators apply changes on both sides of a partition. A manifest has only a limited
    history, so nothing can be said about a version that is older than all of it.
    """
    if not known.manifest or known.version in winner.history or known.version < min(winner.history):
        return None
    return (
        f"the version {winner.version} of {winner.author} has replaced {known.version} of "
        f"{manifest_of(known.manifest).author}, which was confirmed at the same time"
    )


def extended(
    deadline: TrialDeadline, revisions: Revisions, step: Manifest, now: float
) -> TrialDeadline:
    """Return the trial deadline after a step. A repeated message doesn't extend it."""
    pending = revisions.pending
    if pending is None or pending.version != step.version:
        return deadline
    if deadline.version == step.version and step.counter <= deadline.counter:
        return deadline
    return TrialDeadline(step.version, step.counter, now + TRIAL_DEADLINE_S)


def unless_expired(revisions: Revisions, deadline: TrialDeadline, now: float) -> Revisions:
    """End the candidate if its trial deadline has passed."""
    if not revisions.is_from_apply or now < deadline.until:
        return revisions
    return ended(
        revisions, deadline.version, f"no contact with `gslb apply` for {TRIAL_DEADLINE_S:g} s"
    )


def with_keys(revisions: Revisions, keys: Collection[str], serial_now: str) -> Revisions:
    """Forget the candidate and the newest confirmation if their deploy key is no longer among `keys`.

    The key may have been stolen, and used to sign the highest possible version, which would block all
    later attempts. So the recorded versions are lowered to `serial_now`. Versions begin with the time,
    so the node then accepts new bundles, but no replay of an old one.
    """

    def is_void(revision: Revision) -> bool:
        return bool(revision.manifest) and manifest_of(revision.manifest).key not in keys

    before = revisions
    if (candidate := revisions.candidate) and is_void(candidate.revision):
        revisions = replace(revisions, candidate=None)
    if is_void(revisions.newest):
        unsigned = Revision(min(revisions.newest.version, serial_now))
        revisions = replace(revisions, newest=unsigned, has_missed_one=revisions.is_outdated)
    if revisions is before:
        return revisions
    lowered = min(revisions.highest, serial_now)
    own = revisions.candidate.version if revisions.candidate and revisions.is_from_apply else ""
    return replace(revisions, highest=max(lowered, revisions.newest.version, own))


# Texts


def held_texts(revisions: Revisions) -> dict[str, str]:
    """Return the compressed texts that a node has, by digest, the most important first."""
    candidate = revisions.candidate.revision if revisions.candidate else NOTHING
    held = candidate, revisions.newest, revisions.confirmed, revisions.previous
    return {signed_digest(revision): revision.packed for revision in held if revision.packed}


def missing_digest(revisions: Revisions) -> str | None:
    """Return the digest of the texts that a node needs next, if it needs any."""
    if (pending := revisions.pending) and not pending.revision.packed:
        return signed_digest(pending.revision)
    if is_behind(revisions) and not revisions.newest.packed:
        return signed_digest(revisions.newest)
    return None


def with_texts(revisions: Revisions, texts: Mapping[str, str]) -> Revisions:
    """Return the state with the missing texts, if they are among these, which are by digest."""
    digest = missing_digest(revisions)
    if digest is None or (digest not in texts and digest != OWN_FILES):
        return revisions

    pending = revisions.pending
    needs_them = pending.revision if pending and not pending.revision.packed else revisions.newest
    if digest not in texts:
        reason = "it no longer has the files that it used before its first bundle"
        if needs_them is revisions.newest:
            return replace(revisions, declined=Declined(needs_them.version, reason))
        return ended(revisions, needs_them.version, reason)
    complete = replace(needs_them, packed=texts[digest])
    if needs_them is revisions.newest:
        return replace(revisions, newest=complete)
    return updated(revisions, complete.version, revision=complete)


# What a node does by itself


def is_behind(revisions: Revisions) -> bool:
    """Whether there is a newer confirmed bundle, which the node hasn't declined."""
    newest = revisions.newest
    known = revisions.confirmed.version, revisions.declined.version
    return bool(newest.manifest) and newest.version not in known


def catching_up(revisions: Revisions) -> Revisions:
    """Begin to use the newest confirmed bundle, if the node has missed it and has its texts."""
    newest = revisions.newest
    if revisions.pending or not is_behind(revisions) or not newest.packed:
        return revisions
    author = manifest_of(newest.manifest).author
    return replace(
        revisions, candidate=CandidateRevision(revision=newest, kind="catch-up", author=author)
    )


def joined(revisions: Revisions, newest_of_others: Collection[str]) -> Revisions:
    """Let a joining node trust its files if it hears other nodes, and none knows of a bundle.

    Nodes that are joining themselves count, because a new cluster has no others. So does a version
    whose signature this node can't verify: its deploy.pub may be as old as its files.
    """
    if not newest_of_others or any(newest_of_others) or revisions.newest.version:
        return revisions
    return replace(revisions, is_joining=False)


def needs_trust_check(revisions: Revisions) -> bool:
    """Whether the node catches up with a revision that may restore a credential unnoticed.

    For example, version 8 revokes a token at this node. Across a partition, somebody applies 9, which
    is based on 7, and still has the token. No node there saw a change of credentials, so this one must
    check. If 9 is based on 8, the nodes that staged it have already made that check.
    """
    candidate = revisions.pending
    if candidate is None or candidate.kind != "catch-up" or not revisions.confirmed.manifest:
        return False
    return revisions.confirmed.version not in manifest_of(candidate.revision.manifest).history


def updated(revisions: Revisions, version: str, **changes: Any) -> Revisions:
    """Change the candidate, unless it has ended or was replaced while the node was at work."""
    pending = revisions.pending
    if pending is None or pending.version != version:
        return revisions
    return replace(revisions, candidate=replace(pending, **changes))


def passed(revisions: Revisions, version: str) -> Revisions:
    """Return the state after a trial in which nothing went wrong."""
    candidate = revisions.on_trial
    if candidate is None or candidate.version != version:
        return revisions
    if candidate.is_from_apply:
        return updated(revisions, version, phase="passed")
    return _confirmed(revisions, candidate)


def _confirmed(revisions: Revisions, candidate: CandidateRevision) -> Revisions:
    """Make the candidate the confirmed revision, and choose `previous`, to which a rollback returns.

    That is normally the old confirmed revision. After a rollback there is none, since a second one
    would restore the bad revision. If the texts are unchanged, `previous` stays as it is.
    """
    old = revisions.confirmed
    new = candidate.revision
    previous = old
    declined = Declined()
    if candidate.kind == "rollback":
        previous = NOTHING
        declined = rolled_back(revisions, candidate.author).declined
    elif new.manifest and manifest_of(new.manifest).previous_digest is None:
        previous = NOTHING
    elif new.version == old.version or signed_digest(new) == signed_digest(old) != OWN_FILES:
        previous = revisions.previous
    newest = revisions.newest
    if newest.version == new.version:
        newest = replace(newest, packed="")
    return replace(
        revisions,
        confirmed=new,
        previous=previous,
        candidate=None,
        declined=declined,
        newest=newest,
        has_missed_one=False,
        is_joining=revisions.is_joining and not new.manifest,
        files=new.version if candidate.kind == "reload" else revisions.files,
    )


def rolled_back(revisions: Revisions, author: str) -> Revisions:
    """Return the state in which a node keeps away from its newest revision, as root has asked."""
    version = revisions.newest.version if revisions.newest.manifest else revisions.active.version
    if revisions.pending and revisions.pending.kind == "rollback" and not revisions.newest.manifest:
        version = revisions.confirmed.version
    reason = f"{author or 'an operator'} has rolled back this node"
    return replace(revisions, candidate=None, declined=Declined(version, reason, "rollback"))


def ended(
    revisions: Revisions,
    version: str,
    reason: str,
    findings: Sequence[str] = (),
    *,
    has_run: bool = True,
) -> Revisions:
    """End the candidate with this version, so that the node returns to its confirmed revision."""
    pending = revisions.pending
    if pending is None or pending.version != version:
        return revisions
    if pending.is_from_apply:
        return updated(revisions, version, phase="ended", reason=reason, findings=tuple(findings))
    if pending.kind == "rollback":
        reason = f"it can't be rolled back: {reason}"
    declined = Declined(version, reason, "failed" if has_run else "refused")
    return replace(revisions, candidate=None, declined=declined)


def at_start(revisions: Revisions, *, is_in_place: bool) -> Revisions:
    """Return the saved state as a starting node takes it. Only a planned restart keeps a trial."""
    if revisions.declined.cause == "refused" and revisions.has_bundles:
        revisions = replace(revisions, declined=Declined())
    if revisions.restart == "due":
        return replace(revisions, restart="begun")
    if is_in_place:
        return revisions
    if pending := revisions.pending:
        revisions = ended(revisions, pending.version, "the node has stopped during its trial")
    return replace(revisions, restart="")
