"""The keys, tokens and secrets that a configuration trusts.

There is no list of revoked ones. Instead, a credential that a node doesn't trust now is a finding,
wherever it comes from: a new revision, a rollback, or an older folder. And a trial keeps the
credentials of the confirmed revision, so that a failed apply neither grants nor revokes anything.

The users in a password file differ in one way: a node follows the file by itself, so an edit on its
host needs no confirmation. An old user can return in two other ways, which are both findings: a revision
names a file that the node doesn't use now, or an installation replaces the file. A trial uses the files
of its own routes, which would otherwise admit nobody.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import replace
from hashlib import blake2b
from pathlib import Path
from typing import NamedTuple

from gslb.config.files.password_files import password_files, read_password_file
from gslb.config.schema.config import Config
from gslb.model.findings import TRUST, ConfigFinding
from gslb.model.passwords import Users

LOCKOUT = "lockout"  # the kind of the finding that operators or users lose their access


class Credential(NamedTuple):
    """`name` is a kind, and perhaps an owner, as in `operator/ada`."""

    name: str
    value: str = ""

    @property
    def fingerprint(self) -> str:
        return blake2b(f"{self.name} {self.value}".encode(), digest_size=8).hexdigest()


def credentials_of(config: Config) -> Iterator[Credential]:
    """Yield all credentials that a configuration trusts."""
    for name, operator in config.admin.operators.items():
        if operator.scope != "domains":
            yield Credential(f"operator/{name}", operator.token)
        for service in operator.services:
            yield Credential(f"operator/{name}", f"{operator.token} domains {service}")
        if operator.scope == "operate":
            yield Credential(f"operator/{name}", f"{operator.token} operate")

    secrets = config.secrets
    yield from (Credential("cluster-key", key) for key in secrets.cluster)
    yield from (Credential("cookie-key", key) for key in secrets.cookie)
    for name, keys in config.node_keys.items():
        yield from (Credential(f"node-key/{name}", key) for key in keys)
    for origin, zone in config.zones.items():
        for entries in (zone.updates, zone.secondaries):
            for entry in entries:
                if entry.secret is not None:
                    yield Credential(f"tsig-key/{origin}/{entry.key}", entry.secret)

    # Switching a check off trusts everybody.
    if not (config.state.require_signatures and secrets.cluster):
        yield Credential("unsigned-reports")
    if not config.node_keys:
        yield Credential("any-node-key")


def fingerprints_of(config: Config) -> tuple[str, ...]:
    """Return what identifies the credentials of a configuration, without revealing them."""
    files = (Credential("password-file", path) for path in password_files(config))
    return tuple(sorted({one.fingerprint for one in (*credentials_of(config), *files)}))


def added_credentials(old: Config, new: Config) -> list[str]:
    """Return the names of the credentials that only `new` trusts."""
    return sorted({name for name, _ in {*credentials_of(new)} - {*credentials_of(old)}})


def added_users(old: Iterable[Users], new: Iterable[Users]) -> list[str]:
    """Return the names of the credentials that only `new` has: new users, and other passwords."""
    known = {entry for users in old for entry in users.hashes.items()}
    names = {entry[0] for users in new for entry in users.hashes.items() if entry not in known}
    return sorted(f"user/{name.decode(errors='backslashreplace')}" for name in names)


def users_in(paths: Iterable[str]) -> Iterator[Users]:
    """Yield the users that these password files have now, if they can be read."""
    for path in paths:
        with suppress(ValueError):
            yield read_password_file(path).users


def trust_findings(names: Iterable[str]) -> list[ConfigFinding]:
    """Return what an operator must accept before these credentials become valid."""
    return [
        ConfigFinding.of(TRUST, *name.split("/"), text=f"{name} isn't trusted now, and would be")
        for name in names
    ]


def credential_findings(old: Config, new: Config, region: str = "") -> list[ConfigFinding]:
    """Return the credentials that a change would add, and whom it would lock out.

    A region's node passes its `region`, since only it can read the password files.
    """
    findings = trust_findings(added_credentials(old, new))
    if _has_operator(old) and not _has_operator(new):
        findings.append(ConfigFinding.of(LOCKOUT, "all", text="no token could operate the cluster"))
    return findings + _user_findings(password_files(old, region), password_files(new, region))


def _user_findings(old_paths: set[str], new_paths: set[str]) -> list[ConfigFinding]:
    findings = []
    added = []
    for path in sorted(new_paths - old_paths):
        try:
            added.append(read_password_file(path).users)
        except ValueError as error:
            text = f"nobody could log in: {error}"
            findings.append(ConfigFinding.of(LOCKOUT, "users", Path(path).name, text=text))
    return findings + trust_findings(added_users(users_in(old_paths), added) if added else ())


def _has_operator(config: Config) -> bool:
    scopes = (operator.scope for operator in config.admin.operators.values())
    return "operate" in scopes


# The cluster key and the cookie key must be equal on all nodes, but nodes switch one after another.
# Each is a list, of which the first signs and all verify. So they change in three steps: a trial also
# accepts the new keys, the confirmed revision signs with them, and some seconds later it drops the old.


def on_trial(candidate: Config, confirmed: Config) -> Config:
    """Return the configuration of a candidate with the credentials of the confirmed one."""
    own = confirmed.secrets
    secrets = candidate.secrets.model_copy(
        update={
            "cluster": own.cluster,
            "cookie": own.cookie,
            "node": own.node,
        }
    )
    zones = {}
    for origin, zone in candidate.zones.items():
        before = confirmed.zones.get(origin)
        updates = before.updates if before else ()
        # Without secondaries, a zone may have services that couldn't be transferred.
        secondaries = before.secondaries if before and zone.secondaries else ()
        zones[origin] = zone.model_copy(update={"updates": updates, "secondaries": secondaries})
    required = confirmed.state.require_signatures
    config = candidate.model_copy(
        update={
            "admin": replace(candidate.admin, operators=confirmed.admin.operators),
            "secrets": secrets,
            "node_keys": confirmed.node_keys,
            "zones": zones,
            "state": candidate.state.model_copy(update={"require_signatures": required}),
        }
    )
    return also_accepting(config, candidate)


def also_accepting(config: Config, other: Config) -> Config:
    """Return a configuration that also verifies with the cluster and cookie keys of another."""

    def merged(own: tuple[str, ...], others: tuple[str, ...]) -> tuple[str, ...]:
        return own and tuple(dict.fromkeys((*own, *others)))

    keys = {
        "cluster": merged(config.secrets.cluster, other.secrets.cluster),
        "cookie": merged(config.secrets.cookie, other.secrets.cookie),
    }
    return config.model_copy(update={"secrets": config.secrets.model_copy(update=keys)})
