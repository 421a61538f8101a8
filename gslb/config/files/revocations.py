"""The rule that a key, token or secret which an operator has removed never returns by itself.

Each node keeps a `Ledger` with the fingerprints of such credentials, and takes them out of every
configuration that it loads. So it doesn't matter where an old one comes from: a rollback, a failed
start, the files of the first day, or an older folder. Only `--accept restore/…` brings one back.

A credential is revoked when a step forward loses it: a new revision has passed its checks, or the
active one is read again with other secrets. A step back revokes nothing, so a change that was
rolled back can be applied again.

If a credential was replaced, an older revision gets the replacement in its place. Otherwise a
rollback would lock out whoever has just got a new token, or leave a node without a cluster key.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import TypeVar

from gslb.config.schema.config import Config
from gslb.config.schema.services import SecondarySection, UpdateKeySection
from gslb.model import Operator
from gslb.model.findings import RESTORE, ConfigFinding, is_accepted

REVOKED_MAX = 4096  # beyond this, the oldest are forgotten
SIGNED_MAX = 64  # fingerprints in the manifest of a bundle
DEPLOY_KEY = "deploy-key"
# The operator's machine can verify that these aren't in its files, so it may sign their revocation.
_PUBLIC_KINDS = ("operator", "scope", "node-key")
_SECRETS = {
    "cluster": "cluster-key",
    "cookie": "cookie-key",
    "dns_cookie": "dns-cookie-key",
    "admin_token": "admin-token",
}

# The values of credentials by name. A name is a kind, and perhaps an owner, as in `operator/ada`.
Credentials = Mapping[str, tuple[str, ...]]
_Choice = Callable[[str, tuple[str, ...]], tuple[str, ...]]
_Tsig = TypeVar("_Tsig", SecondarySection, UpdateKeySection)


@dataclass(frozen=True, slots=True, kw_only=True)
class Ledger:
    """What a node knows about its credentials.

    Attributes:
        revoked: Their fingerprints, the oldest first.
        version: The active revision.
        in_use: The fingerprints of its credentials.
        latest: The credentials after the last step forward, which replace revoked ones.
        deploy_keys: The keys in use from `deploy.pub`, which belongs to no revision.
        bundle: The last bundle whose signed revocations were added.
    """

    revoked: tuple[str, ...] = ()
    version: str = ""
    in_use: tuple[str, ...] = ()
    latest: dict[str, tuple[str, ...]] = field(default_factory=dict, repr=False)
    deploy_keys: tuple[str, ...] = ()
    bundle: str = ""


# The credentials of a configuration


def _choosing(config: Config, choose: _Choice) -> Config:
    """Return a configuration with the values that `choose` returns for each of its credentials."""
    operators = {}
    for name, operator in config.admin.operators.items():
        for token in choose(f"operator/{name}", (operator.token,)):
            # The right to operate can be revoked while the token stays valid.
            may_operate = operator.scope == "operate" and token in choose(f"scope/{name}", (token,))
            operators[name] = Operator(token, "operate" if may_operate else "read")

    own: dict[str, object] = {}
    for key, kind in _SECRETS.items():
        value = getattr(config.secrets, key)
        if isinstance(value, tuple):
            own[key] = choose(kind, value)
        elif value:
            own[key] = next(iter(choose(kind, (value,))), None)

    def tsig_keys(origin: str, entries: Iterable[_Tsig]) -> tuple[_Tsig, ...]:
        chosen = []
        for entry in entries:
            if entry.secret is None:
                chosen.append(entry)
            elif values := choose(f"tsig-key/{origin}/{entry.key}", (entry.secret,)):
                chosen.append(entry.model_copy(update={"secret": values[0]}))
        return tuple(chosen)

    zones = dict(config.zones)
    for origin, zone in config.zones.items():
        if zone.updates or zone.secondaries:
            updates = tsig_keys(origin, zone.updates)
            secondaries = tsig_keys(origin, zone.secondaries)
            zones[origin] = zone.model_copy(update={"updates": updates, "secondaries": secondaries})

    state = config.state
    if not state.require_signatures and not choose("unsigned-reports", ("yes",)):
        state = state.model_copy(update={"require_signatures": True})
    node_keys = {name: choose(f"node-key/{name}", keys) for name, keys in config.node_keys.items()}
    return config.model_copy(
        update={
            "admin": replace(config.admin, operators=operators),
            "secrets": config.secrets.model_copy(update=own),
            "node_keys": node_keys,
            "zones": zones,
            "state": state,
        }
    )


def credentials_of(config: Config) -> Credentials:
    """Return all credentials that a configuration trusts."""
    found: dict[str, tuple[str, ...]] = {}

    def collect(name: str, values: tuple[str, ...]) -> tuple[str, ...]:
        found[name] = (*found.get(name, ()), *values)
        return values

    _choosing(config, collect)
    return found


def fingerprint(name: str, value: str) -> str:
    """Identify a credential. Its owner isn't a part of this, so a new name revokes nothing."""
    return f"{name.partition('/')[0]}.{blake2b(value.encode(), digest_size=8).hexdigest()}"


def fingerprints_of(credentials: Credentials) -> tuple[str, ...]:
    """Return the fingerprint of each value, once."""
    each = (fingerprint(name, value) for name, values in credentials.items() for value in values)
    return tuple(dict.fromkeys(each))


def _kind(text: str) -> str:
    return text.partition(".")[0]


# Applying the rule


class _Filter:
    """Chooses the values that aren't revoked, and notes the names of the others."""

    def __init__(self, ledger: Ledger, latest: Credentials, accepted: Collection[str]) -> None:
        self._revoked = frozenset(ledger.revoked)
        self._latest = latest
        self._accepted = accepted
        self.withheld: set[str] = set()

    def __call__(self, name: str, values: tuple[str, ...]) -> tuple[str, ...]:
        valid = self._valid(name, values)
        if valid == values:
            return values
        # The right to operate is restored with its operator.
        label = name.replace("scope/", "operator/", 1) if name.startswith("scope/") else name
        if is_accepted(_finding(label).name, self._accepted):
            return values
        self.withheld.add(label)
        valid = valid or self._valid(name, self._latest.get(name, ()))
        if not valid and name == "cluster-key":
            return (secrets.token_hex(32),)  # believe nobody, rather than everybody
        return valid

    def _valid(self, name: str, values: Iterable[str]) -> tuple[str, ...]:
        return tuple(value for value in values if fingerprint(name, value) not in self._revoked)


def without_revoked(config: Config, ledger: Ledger, accepted: Collection[str] = ()) -> Config:
    """Return a configuration without revoked credentials, unless their return is `accepted`."""
    choose = _Filter(ledger, ledger.latest, accepted)
    chosen = _choosing(config, choose) if ledger.revoked else config
    if not choose.withheld:
        return config
    # A replacement must not get more rights than it was given.
    operators = dict(chosen.admin.operators)
    for name, operator in operators.items():
        is_replaced = operator.token != config.admin.operators[name].token
        if is_replaced and operator.token not in ledger.latest.get(f"scope/{name}", ()):
            operators[name] = Operator(operator.token, "read")
    admin = replace(chosen.admin, operators=operators)
    withheld = tuple(sorted({*config.withheld, *choose.withheld}))
    return chosen.model_copy(update={"admin": admin, "withheld": withheld})


def _finding(name: str) -> ConfigFinding:
    return ConfigFinding.of(RESTORE, *name.split("/"), text=f"{name} was revoked, and would return")


def restore_findings(withheld: Iterable[str]) -> list[ConfigFinding]:
    """Return what an operator must accept to get these credentials back."""
    return [_finding(name) for name in withheld]


def owners(config: Config, revoked: Iterable[str], deploy_keys: Sequence[str] = ()) -> list[str]:
    """Return the names of the revoked credentials in a configuration and in `deploy_keys`."""
    choose = _Filter(Ledger(revoked=tuple(revoked)), {}, ())
    _choosing(config, choose)
    choose(DEPLOY_KEY, tuple(deploy_keys))
    return sorted(choose.withheld)


# Changing the ledger


def revoking(ledger: Ledger, lost: Iterable[str], trusted: Collection[str] = ()) -> Ledger:
    """Return the ledger with `lost` revoked, and without any revocation of `trusted`."""
    revoked = [one for one in dict.fromkeys((*ledger.revoked, *lost)) if one not in trusted]
    return replace(ledger, revoked=tuple(revoked[-REVOKED_MAX:]))


def stepped_forward(ledger: Ledger, config: Config) -> Ledger:
    """Return the ledger after the operator has chosen `config`, which is from `without_revoked`."""
    credentials = credentials_of(config)
    trusted = frozenset(fingerprints_of(credentials))
    # Without any of these, nothing is verified. So switching one off isn't a revocation.
    own = config.secrets
    verifying = {"cluster-key": own.cluster, "cookie-key": own.cookie, "node-key": config.node_keys}
    lost = (one for one in ledger.in_use if verifying.get(_kind(one), True))
    return replace(revoking(ledger, lost, trusted), latest=dict(credentials))


def using(ledger: Ledger, config: Config, version: str) -> Ledger:
    """Return the ledger with `config` active."""
    if version == ledger.version:  # its secrets were read again
        ledger = stepped_forward(ledger, config)
    return replace(ledger, version=version, in_use=fingerprints_of(credentials_of(config)))


def with_deploy_keys(
    ledger: Ledger, keys: Sequence[str], accepted: Collection[str] = ()
) -> tuple[Ledger, bool]:
    """Return the ledger after `deploy.pub` was read, and whether none of its keys is revoked."""
    before = {DEPLOY_KEY: ledger.deploy_keys}
    choose = _Filter(ledger, before, accepted)
    valid = choose(DEPLOY_KEY, tuple(keys))
    ledger = revoking(ledger, fingerprints_of(before), fingerprints_of({DEPLOY_KEY: valid}))
    return replace(ledger, deploy_keys=valid), not choose.withheld


# Revocations in a bundle, for the nodes that have missed the revisions before it


def public(revoked: Iterable[str]) -> tuple[str, ...]:
    """Return the newest fingerprints of those that a bundle can revoke."""
    return tuple(one for one in dict.fromkeys(revoked) if _kind(one) in _PUBLIC_KINDS)[-SIGNED_MAX:]


def to_sign(reported: Iterable[str], config: Config) -> tuple[str, ...]:
    """Return what a bundle with `config` revokes. No node can add anything that its files trust."""
    trusted = frozenset(fingerprints_of(credentials_of(config)))
    return public(one for one in reported if one not in trusted and is_fingerprint(one))


def is_fingerprint(text: str) -> bool:
    """Return whether a text has the form of a fingerprint, and so is safe as a file name."""
    kind, _, digest = text.partition(".")
    is_digest = len(digest) == len(fingerprint("", "")) - 1 and digest.isalnum()
    return text.isascii() and is_digest and kind.replace("-", "").isalpha()
