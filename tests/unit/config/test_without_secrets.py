"""`--without-secrets` checks a configuration whose secrets are absent, as in a repository."""

import re

import pytest

from gslb.cli.check import check
from gslb.config.load import load
from gslb.errors import ConfigError
from tests.support.clusters.sandbox import ROOT
from tests.support.config.config_files import CLUSTER, EAST, FILES, write

SECRETS = """\
geo: {database: GeoLite2-City.mmdb}
secrets:
  cluster: [{file: /run/secrets/cluster.key}, {env: OLD_CLUSTER_KEY}]
  node: {file: node.key}
  cookie: {env: COOKIE_KEY}
  dns_cookie: {file: $CREDENTIALS_DIRECTORY/dns}
node_keys: {edge-1: [], edge-2: [], west: [], east: []}
alerts:
  receivers:
    ops: {webhook: "https://hooks.example.com", token: {env: HOOK_TOKEN}, ca: ca.pem}
    hook: {webhook: {file: hook.url}}
    prometheus: {alertmanager: {file: alertmanager.url}}
    chat: {slack: {env: SLACK}}
    office: {teams: {file: hook.url}}
    pager: {pagerduty: {file: pagerduty.key}}
    mail: {email: {server: "smtp.example.com:587", sender: a@example.com, to: [b@example.com], password: {env: MAIL}}}
"""
STATE = "state:\n  redis: [{env: REDIS_WEST}, {file: redis.url}]\n  sessions_redis: {env: REDIS_SESSIONS}\n"
UPDATES = "    ttl: 1h\n    updates: [{key: certbot, secret: {file: certbot.key}}]\n"
TLS = "{address: '0.0.0.0:443', tls: {certificates: [{certificate: a.pem, key: a.key, passphrase_file: a.txt}]}}"
SCALED = """\
      tls: {ca: servers.pem, certificate: client.pem, key: client.key}
      scaling: {min: 1, max: 2, up: {requests: 9}, driver: {webhook: "https://a.example.com", token: {env: SCALER}}}
"""


def files():
    cluster = (
        CLUSTER.replace("state:\n  redis: []\n", STATE).replace("    ttl: 1h\n", UPDATES) + SECRETS
    )
    east = (
        EAST.replace(
            '["0.0.0.0:80"]', f'["0.0.0.0:80", {TLS}]\n  limits_redis: {{file: limits.url}}'
        )
        + SCALED
    )
    return {**FILES, "gslb.yaml": cluster, "east.yaml": east}


def test_no_secret_is_read(tmp_path, capsys):
    write(tmp_path, files())
    with pytest.raises(ConfigError) as refused:
        load(tmp_path, environment={})
    assert len(refused.value.problems) > 10
    assert (
        check.callback(
            None, tmp_path, node=None, lenient=False, as_json=False, without_secrets=True
        )
        == 0
    ), capsys.readouterr().err
    assert "not checked: secrets, certificates, GeoIP databases" in capsys.readouterr().out


def test_every_key_that_takes_a_secret_is_tried_here():
    reference = (ROOT / "docs/reference/configuration.md").read_text()
    documented = re.findall(r"^\| `(\w+)` \| [^|]*\bsecret\b", reference, re.MULTILINE)
    text = "".join(files().values())
    assert (
        documented
        and [key for key in documented if not re.search(rf"\b{key}: \[?\{{(env|file): ", text)]
        == []
    )


def test_other_mistakes_are_still_found(tmp_path, capsys):
    broken = files()
    broken["gslb.yaml"] = broken["gslb.yaml"].replace(
        "cookie: {env: COOKIE_KEY}", "cookie: swordfish"
    )
    write(tmp_path, broken)
    assert (
        check.callback(
            None, tmp_path, node=None, lenient=False, as_json=False, without_secrets=True
        )
        == 2
    )
    assert "this doesn't specify the source of the secret" in capsys.readouterr().err
