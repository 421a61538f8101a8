"""A step forward revokes what it loses, and only a confirmation brings that back."""

import pytest

from gslb.config.files.revocations import (
    REVOKED_MAX,
    Ledger,
    credentials_of,
    fingerprint,
    public,
    revoking,
    stepped_forward,
    to_sign,
    using,
    with_deploy_keys,
    without_revoked,
)
from gslb.config.schema.cluster import SecretsSection, StateSection, ZoneSection
from gslb.config.schema.config import Config
from gslb.config.schema.services import SecondarySection, UpdateKeySection
from gslb.model import AdminAccess, Operator


def config(*, operators=(), node_keys=(), updates="", secondaries="", signed=True, **secrets):
    """Each letter of `updates` and `secondaries` is a TSIG key, with the secret of that letter."""
    zone = ZoneSection.model_construct(
        updates=tuple(UpdateKeySection.model_construct(key=key, secret=key) for key in updates),
        secondaries=tuple(SecondarySection.model_construct(key=k, secret=k) for k in secondaries),
    )
    return Config.model_construct(
        admin=AdminAccess({name: Operator(*one) for name, one in dict(operators).items()}),
        node_keys=dict(node_keys),
        zones={"z": zone},
        state=StateSection.model_construct(require_signatures=signed),
        secrets=SecretsSection.model_construct(**secrets),
    )


def after(*configs):
    ledger = Ledger()
    for version, one in enumerate(configs, 1):
        ledger = using(stepped_forward(ledger, one), one, str(version))
    return ledger


def ada(token, scope="read", name="ada"):
    return config(operators={name: (token, scope)})


@pytest.mark.parametrize(
    ("old", "new", "name"),
    [
        (ada("a"), config(), "operator/ada"),
        (ada("a", "operate"), ada("b", "operate"), "operator/ada"),
        (ada("a", "operate"), ada("b"), "operator/ada"),
        (ada("a", "operate"), ada("a"), "operator/ada"),
        (config(node_keys={"e": ("a", "b")}), config(node_keys={"e": ("b",)}), "node-key/e"),
        (config(node_keys={"e": ("a",)}), config(node_keys={"e": ("b",)}), "node-key/e"),
        (config(node_keys={"e": ("a",)}), config(node_keys={"e": ()}), "node-key/e"),
        (config(cluster=("b", "a")), config(cluster=("b",)), "cluster-key"),
        (config(cluster=("a",)), config(cluster=("b",)), "cluster-key"),
        (config(cookie=("a",)), config(cookie=("b",)), "cookie-key"),
        (config(dns_cookie="a"), config(dns_cookie="b"), "dns-cookie-key"),
        (config(admin_token="a"), config(), "admin-token"),
        (config(updates="ab"), config(updates="b"), "tsig-key/z/a"),
        (config(secondaries="a"), config(), "tsig-key/z/a"),
        (config(signed=False), config(), "unsigned-reports"),
    ],
)
def test_an_older_revision_gets_the_newer_credentials_unless_that_is_accepted(old, new, name):
    ledger = after(old, new)
    returned = without_revoked(old, ledger, ["restore/other"])
    assert credentials_of(returned) == credentials_of(new)
    assert returned.withheld == (name,)

    restored = without_revoked(old, ledger, [f"restore/{name}"])
    assert restored == old
    assert without_revoked(old, stepped_forward(ledger, restored)) == old


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (ada("a"), ada("a", "operate")),
        (ada("a"), ada("a", name="lovelace")),
        (config(cluster=("a",)), config(cluster=("a", "b"))),
        (config(cluster=("a", "b")), config(cluster=("b", "a"))),
        (config(cluster=("a",), cookie=("b",), node_keys={"e": ("c",)}), config()),
    ],
)
def test_these_changes_revoke_nothing(old, new):
    assert not after(old, new).revoked


def test_a_step_back_revokes_nothing_but_new_secrets_of_the_same_revision_do():
    ledger = using(
        after(config(cookie=("a",)), config(cookie=("a", "b"))), config(cookie=("a",)), "1"
    )
    assert not ledger.revoked
    assert using(ledger, config(cookie=("c",)), "1").revoked == (fingerprint("cookie-key", "a"),)


def test_a_node_whose_only_cluster_key_is_revoked_still_demands_signatures():
    ledger = Ledger(revoked=(fingerprint("cluster-key", "a"),))
    [key] = without_revoked(config(cluster=("a",)), ledger).secrets.cluster
    assert key != "a"


def test_an_older_deploy_pub_neither_restores_its_key_nor_revokes_the_current_one():
    ledger = Ledger()
    for keys in (["a"], ["a", "b"], ["b"]):
        ledger, is_complete = with_deploy_keys(ledger, keys)
        assert is_complete
    assert with_deploy_keys(ledger, ["a"]) == (ledger, False)
    assert with_deploy_keys(ledger, ["a"], ["restore/deploy-key"])[0].deploy_keys == ("a",)


def test_a_node_can_not_make_the_operator_sign_the_revocation_of_what_is_in_use():
    old = fingerprint("operator", "old")
    secret = fingerprint("cluster-key", "a")
    reported = [old, fingerprint("operator", "a"), secret, "operator./../x"]
    assert to_sign(reported, ada("a")) == (old,)
    assert public([secret, fingerprint("deploy-key", "a")]) == ()


def test_the_oldest_revocation_is_forgotten_first():
    fingerprints = [fingerprint("operator", str(number)) for number in range(REVOKED_MAX + 1)]
    assert revoking(Ledger(), fingerprints).revoked == tuple(fingerprints[1:])
