"""``gslb hosts remove --compromised``: locks hosts out of the cluster, and replaces what they knew.

The order matters. The keys go first, in a change that needs no decision and no restart, since the
attacker could undo anything else. New secrets and certificates follow only when the nodes ignore
the attacker, who would otherwise get them, too.
"""

import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from http import HTTPStatus
from pathlib import Path

import click

from gslb.admin import client
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, request_all
from gslb.cli.apply import apply_at_once, confirmed_texts
from gslb.cli.certificates import CertificateList, post_to_edge, request_renewal
from gslb.cli.cluster import edge_urls, node_urls
from gslb.cli.layout import echo
from gslb.cli.skipped_hosts import skipped_hosts
from gslb.control.certificates.acme.models import DeactivationResponse
from gslb.control.cluster.members import ALIVE_S
from gslb.errors import GslbError
from gslb.tools.init import recovery as files
from gslb.tools.init.host_folders import CONFIG, ClusterFolder
from gslb.tools.init.recovery import RECOVERY_FILE, Recovery
from gslb.tools.init.remote import install_hosts

POLL_S = 2.0
FAILING_MAX_S = 90.0  # an edge repeats a failed order after a minute
STALLED_MAX_S = 600.0  # without an error or a revocation, in addition to the canaries
CONFIG_DIRECTORY = Path(CONFIG)
NEW_SECRETS = "trust/cluster-key,trust/cookie-key"

# A step either changes files, and saves the record with them, or can be repeated without harm.
Step = Callable[[ClusterFolder, Recovery], None]


def recover(names: Sequence[str], *, yes: bool, user: str | None, accept: Sequence[str]) -> int:
    """Begin or continue a recovery, and return the exit code. Raises `GslbError` and `OSError`."""
    directory = Path()
    recovery = Recovery.read(directory)
    if new_names := [name for name in names if name not in recovery.compromised]:
        if not yes:
            question = f"Remove all nodes on the hosts of {', '.join(new_names)} for good?"
            click.confirm(question, abort=True, err=True)
        if not recovery.tokens:  # this is the first run
            _set_edits_aside(directory, new_names)
        files.revoke(ClusterFolder(directory), recovery, new_names)

    steps = _steps(user, accept)
    try:
        while (recovery := Recovery.read(directory)).steps_done < len(steps):
            title, step = steps[recovery.steps_done]
            if title:
                echo(f"\n== {title}")
            recovery = replace(recovery, steps_done=recovery.steps_done + 1)
            folder = ClusterFolder(directory)
            step(folder, recovery)
            if Recovery.read(directory).steps_done < recovery.steps_done:
                files.save(folder, recovery)
    except GslbError as error:
        _print_tasks([*recovery.delegation, *recovery.tasks])
        command = f"gslb hosts remove {' '.join(recovery.compromised)} --compromised"
        echo(f"\nThe recovery isn't finished: {error}\nTo continue, run: {command}", err=True)
        return EXIT_FAILURE
    _print_tasks(recovery.tasks)
    echo(f"\nThe cluster has recovered from the compromise of {', '.join(recovery.compromised)}.")
    (directory / RECOVERY_FILE).unlink()
    return EXIT_OK


def _set_edits_aside(directory: Path, compromised: Sequence[str]) -> None:
    """Begin with what the cluster uses. Unapplied edits may be broken, or need a decision."""
    urls = files.other_edges(directory, compromised)
    texts = confirmed_texts(CONFIG_DIRECTORY, urls) if urls else None
    if texts is None:
        echo(f"warning: no edge supplies a confirmed version, so {CONFIG}/ is applied as it is")
    elif copy := files.set_edits_aside(directory, texts):
        echo(f"{CONFIG}/ has the confirmed version again. Your edits are in {copy}/.")


def _steps(user: str | None, accept: Sequence[str]) -> list[tuple[str, Step]]:
    """Return the steps after `files.revoke`. One without a title belongs to that before it."""
    apply = partial(_apply, accept)
    return [
        ("Revoking the keys and tokens", apply),
        ("", files.use_new_token),
        ("Moving the clients", _remove_nodes),
        ("", apply),
        ("Replacing the shared secrets", files.replace_shared_secrets),
        ("", partial(_install, user, accept)),
        ("", _deactivate_accounts),
        ("", _pause_for_parent_zone),
        ("Replacing the automatic certificates, and revoking the old ones", _report_leaks),
        ("", _wait_for_certificates),
    ]


def _apply(accept: Sequence[str], _: ClusterFolder, recovery: Recovery) -> None:
    # The attacker can report under any node's name in a region, and must not be able to object.
    without = list(recovery.addresses)
    apply_at_once(CONFIG_DIRECTORY, [*recovery.accepted, *accept], recovery.tokens, without)


def _remove_nodes(folder: ClusterFolder, recovery: Recovery) -> None:
    try:
        files.remove_nodes(folder, recovery)
    except GslbError as error:  # such as a policy that names the region
        raise GslbError(
            f"{error}\nThe attacker still gets clients. Correct this in {CONFIG}/ now."
        ) from None


def _install(
    user: str | None, accept: Sequence[str], folder: ClusterFolder, recovery: Recovery
) -> None:
    accepted = [NEW_SECRETS, *recovery.accepted, *accept]
    if skipped := skipped_hosts(folder, accept):
        time.sleep(ALIVE_S)  # the edges count the attacker's nodes as running for this long
        skipped = skipped_hosts(folder, accept)
    errors = [skipped] if skipped else []
    if failed := install_hosts(folder, folder.hosts, user, echo, accepted):
        errors.append(f"repair or remove {', '.join(failed)}: each host needs the new secrets")
    if errors:
        raise GslbError("\n".join(errors))


def _deactivate_accounts(_: ClusterFolder, recovery: Recovery) -> None:
    """Each edge has its own account, so the others keep theirs."""
    for key in recovery.edge_keys:
        echo("\n== Deactivating the edge's ACME account")
        urls = edge_urls(CONFIG_DIRECTORY, None)
        path = "/certificates/deactivate-account"
        if post_to_edge(urls, path, DeactivationResponse, {"node_key": key}).had_account:
            echo("The account is deactivated.")
        else:
            echo(
                "The CA has no account with its key. If this edge has ever ordered a certificate, "
                "the key was changed: ask the CA to deactivate that account."
            )


def _pause_for_parent_zone(folder: ClusterFolder, recovery: Recovery) -> None:
    """Stop once. The CA would ask the attacker's name server, and limits failed validations."""
    if recovery.delegation:
        files.save(folder, recovery)
        raise GslbError(
            "resolvers and the CA still ask the attacker's name server. Delete the records above, "
            "and continue when `gslb zone delegation ZONE --verify` finds no error. Some "
            "resolvers keep asking it until the TTL of these records has passed."
        )


def _report_leaks(_: ClusterFolder, recovery: Recovery) -> None:
    for name in recovery.certificates:
        _request(name, revoke=True)


def _request(name: str, *, revoke: bool) -> None:
    try:
        request_renewal(name, CONFIG_DIRECTORY, None, revoke=revoke)
    except client.NodeRefused as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        echo(f"warning: {error}", err=True)


def _wait_for_certificates(folder: ClusterFolder, recovery: Recovery) -> None:
    """Wait until the edges have revoked all leaked certificates. They continue without this."""
    working_at = progress_at = time.monotonic()
    stalled_max_s = STALLED_MAX_S + 2 * folder.config.reload.canary
    retried: set[str] = set()
    shown = 0
    while recovery.certificates:
        responses = request_all(node_urls(CONFIG_DIRECTORY, None), "/status", CertificateList)
        edges = responses.received.values()
        leaks = [leak for edge in edges for leak in edge.leaked_certificates if not leak.is_revoked]
        if not leaks and not responses.failures:
            return
        if len(leaks) != shown:
            shown = len(leaks)
            progress_at = time.monotonic()
            echo(f"{shown} left")

        names = {leak.name for leak in leaks}
        orders = [order for edge in edges for order in edge.certificate_orders]
        failed = {
            order.name: order.error for order in orders if order.error and order.name in names
        }
        for name in failed.keys() - retried:  # the operator may have corrected the cause
            retried.add(name)
            _request(name, revoke=False)
        errors = [f"{name}: {error}" for name, error in failed.items()]
        errors += [f"{leak.name}: {leak.error}" for leak in leaks if leak.error]
        errors += [failure.message for failure in responses.failures.values()]
        if not errors:
            working_at = time.monotonic()
        elif time.monotonic() > working_at + FAILING_MAX_S:
            raise GslbError("\n  ".join(["the edges keep trying, but:", *errors]))
        if time.monotonic() > progress_at + stalled_max_s:
            raise GslbError("the edges make no progress: see `gslb certificates`")
        time.sleep(POLL_S)


def _print_tasks(tasks: Sequence[str]) -> None:
    echo("\nOnly you can do the following:")
    for number, task in enumerate(tasks, 1):
        echo(f"{number}. {task}")
