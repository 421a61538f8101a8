"""Files, secrets and values as Windows, editors and people write them."""

import base64
import codecs

import pytest

from gslb.config.files.deploy_keys import DeployKey, read_public_keys
from gslb.config.files.yaml_reader import read
from gslb.tools.init.yaml_edit import YamlText
from tests.support.config.config_files import (
    CLUSTER,
    EAST,
    FILES,
    changed,
    loaded,
    problems,
    tolerated,
)

BOM = "\ufeff"
NBSP = "\xa0"
KEY = "0a" * 32
SAVED = {
    "bom": lambda text: BOM + text,
    "crlf": lambda text: text.replace("\n", "\r\n"),
    "blanks": lambda text: text.replace("\n", " \t\n") + "\n",
    "all": lambda text: BOM + text.replace("\n", " \r\n"),
}
saved_forms = pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)


def receiver(settings):
    return f"{CLUSTER}alerts: {{receivers: {{ops: {{{settings}}}}}}}\n"


@saved_forms
def test_yaml_files(tmp_path, save):
    clean = loaded(tmp_path)
    assert loaded(tmp_path, {name: save(text) for name, text in FILES.items()}) == clean


@saved_forms
def test_a_command_edits_such_a_file(save):
    text = YamlText("gslb.yaml", save(CLUSTER))
    text.append(["edges"], "edge-3: {}")
    text.remove(["edges"], "edge-1".__eq__)
    document = read("gslb.yaml", text.text.encode())
    assert (list(document.tree["edges"]), document.problems) == (["edge-2", "edge-3"], [])


@saved_forms
def test_deploy_keys(tmp_path, save):
    key = DeployKey.generate()
    (tmp_path / "deploy.key").write_bytes(save(key.private_text).encode())
    (tmp_path / "deploy.pub").write_bytes(save(key.public_text).encode())
    assert DeployKey.read(tmp_path / "deploy.key") == key
    assert read_public_keys(tmp_path) == (key.public,)


@saved_forms
@pytest.mark.parametrize(
    ("cluster", "secret"),
    [
        (receiver("webhook: 'https://a.example', token: SOURCE"), "token"),
        (receiver("slack: SOURCE"), "https://a.example/hook"),
        (changed("gslb.yaml", "redis: []", "redis: [SOURCE]"), "redis://:pw@127.0.0.1"),
        (CLUSTER + "secrets: {node: SOURCE}\n", KEY),
        (
            changed("gslb.yaml", "    ttl: 1h", "    updates: [{key: a, secret: SOURCE}]"),
            base64.b64encode(bytes(32)).decode(),
        ),
    ],
    ids=["token", "webhook", "redis", "node", "tsig"],
)
def test_secrets_that_have_a_format(tmp_path, cluster, secret, save):
    from_file = {"gslb.yaml": cluster.replace("SOURCE", "{file: secret}")}
    from_variable = {"gslb.yaml": cluster.replace("SOURCE", "{env: SECRET}")}
    clean = loaded(tmp_path, from_file | {"secret": secret})
    assert loaded(tmp_path, from_file | {"secret": save(f"{secret}\n")}) == clean
    assert loaded(tmp_path, from_variable, SECRET=save(f"{secret}\n")) == clean


def ops(config):
    return config.alerts.receivers["ops"]


EMAIL = "email: {server: mail.example.com:587, sender: a@example.com, to: b@example.com, user: a, password: SOURCE}"


@pytest.mark.parametrize(
    ("cluster", "path", "value_of"),
    [
        (CLUSTER + "secrets: {cluster: SOURCE}\n", "cluster", lambda one: one.secrets.cluster[0]),
        (CLUSTER + "secrets: {cookie: SOURCE}\n", "cookie", lambda one: one.secrets.cookie[0]),
        (CLUSTER + "secrets: {dns_cookie: SOURCE}\n", "cookie", lambda one: one.secrets.dns_cookie),
        (receiver("pagerduty: SOURCE"), "pagerduty", lambda one: ops(one).pagerduty),
        (receiver(EMAIL), "password", lambda one: ops(one).email.password),
    ],
    ids=["cluster", "cookie", "dns_cookie", "pagerduty", "password"],
)
@pytest.mark.parametrize(
    "value", [BOM + KEY, KEY + "\u200b", "\0".join(KEY)], ids=["bom", "space", "utf-16"]
)
def test_any_other_secret_keeps_its_value_and_is_reported(tmp_path, cluster, path, value_of, value):
    files = {"gslb.yaml": cluster.replace("SOURCE", "{file: secret}"), "secret": f"{value}\r\n"}
    assert value_of(loaded(tmp_path, files)) == value
    [error] = tolerated(tmp_path, files)
    assert error.path.endswith(path)
    assert ("byte order mark" in error.public_text) == value.startswith(BOM)
    assert KEY not in str(error)

    files["secret"] = f" {KEY}{NBSP}\r\n"
    assert (value_of(loaded(tmp_path, files)), tolerated(tmp_path, files)) == (KEY, [])


@pytest.mark.parametrize("file", ["east.yaml", "secret"])
def test_utf_16(tmp_path, file):
    files = {"gslb.yaml": CLUSTER + "secrets: {cookie: {file: secret}}\n", "secret": KEY}
    files[file] = codecs.BOM_UTF16_LE + (FILES | files)[file].encode("utf-16-le")
    assert "save it as UTF-8" in [error.remedy for error in problems(tmp_path, files)]


@pytest.mark.parametrize(
    ("text", "line"),
    [
        (f"a:{NBSP}1\nb: 2\n", 1),
        (f"a: 1\nb:{NBSP}2\nc: 3\n", 2),
        (f"a: 1\nb:{NBSP}2\n# c\n\n\nd: 3\n", 2),
        (f"a:\n{NBSP}{NBSP}b: 1\n", 2),
        (f"a:\n{NBSP}{NBSP}b: 1\n  c: 2\n", 2),
        (f"a:\n  -{NBSP}b\n", 2),
        (f"a: [1]{NBSP}\n", 1),
        (f"a: {{b:{NBSP}1}}\n", 1),
        (f"a: b{NBSP}\n", 1),
        (f"a: b{NBSP}# c\n", 1),
        (f"a: 1\n{NBSP}\nb: 2\n", 2),
    ],
    ids=ascii,
)
def test_a_non_breaking_space_is_named(text, line):
    document = read("f", text.encode())
    named = [one for one in document.problems + document.tolerated if "no-break" in one.message]
    assert [one.line for one in named] == [line]


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        ("a.log\u200b", "U+200B"),
        ("“a.log”", "quotes"),
        ("~/a.log", "path"),
        ("$LOGS/a.log", "path"),
    ],
    ids=ascii,
)
def test_a_value_that_is_not_what_it_seems(tmp_path, value, cause):
    files = {"east.yaml": f"{EAST}  access_log:\n    file: {value}\n"}
    [error] = tolerated(tmp_path, files)
    assert cause in f"{error.message} {error.remedy}"
    assert loaded(tmp_path, files).balancers["east"].access_log.file == str(tmp_path / value)


def test_the_state_directory_has_no_variables(tmp_path):
    cluster = changed("gslb.yaml", "directory: state", "directory: $STATE_DIRECTORY")
    [error] = tolerated(tmp_path, {"gslb.yaml": cluster})
    assert error.path == "state.directory"


def test_typographic_characters_may_be_in_comments_in_quotes_and_between_words():
    text = f"a: 10{NBSP}km{NBSP}!  # b:{NBSP}\nc: '{NBSP}“d”'\ne: “f” and “g”\nh: |\n  i{NBSP}\n"
    document = read("f", text.encode())
    assert document.problems == document.tolerated == []


@pytest.mark.parametrize(
    ("more", "remedy"),
    [
        ("  response_headers: {set: {X-Version: 1.10}}", "put it in quotes"),
        ("  response_headers: {set: {X-Cached: true}}", "put it in quotes"),
        ("  routes: [{match: {query: {id: 0123}}, pool: web}]", "put it in quotes"),
        ("      health: {type: http, body: 1e3}", "put it in quotes"),
        ('  access_log: {file: "logs\\west.log"}', "single quotes"),
        ("  routes: [{pool: WEB}]", "did you mean 'web'?"),
    ],
)
def test_the_remedy_for_a_value(tmp_path, more, remedy):
    first, *_ = problems(tmp_path, {"east.yaml": f"{EAST}{more}\n"})
    assert remedy in first.remedy


def test_the_domain_of_a_cookie_may_have_capitals_and_a_last_dot(tmp_path):
    files = {
        "gslb.yaml": CLUSTER + "secrets: {cookie: {env: KEY}}\n",
        "east.yaml": EAST + "      sticky: {domain: Example.COM.}\n",
    }
    pool = loaded(tmp_path, files, KEY=KEY).balancers["east"].pools["web"]
    assert pool.sticky.domain == "example.com"


def test_a_file_whose_extension_is_in_capitals(tmp_path):
    [error] = tolerated(tmp_path, {"NORTH.YAML": EAST})
    assert (error.file, error.remedy) == (str(tmp_path / "NORTH.YAML"), "name it .yaml")
