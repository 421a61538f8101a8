"""What `gslb check` tells people to write can be written, and ends its complaint.

test_problems.py follows the remedies for mistakes in single values.
"""

import ast
import json
import re
from collections import defaultdict
from pathlib import Path

import pytest
from ruamel.yaml import YAMLError

import gslb.config
from gslb.config.files.source import KeyChecks
from gslb.config.files.texts import ConfigTexts
from gslb.config.load import load
from gslb.config.validate.notes import notes
from gslb.errors import ConfigError
from tests.support.config.guarded_files import (
    ADMIN,
    OFFICE,
    PASSWORD,
    SIGN_ON,
    WWW,
    files,
    site,
    to,
)
from tests.support.config.json_schema import parse_yaml, validator

SERVICE = "gslb.yaml", "services", WWW
HTTP = *SERVICE, "http"
ROUTES = *HTTP, "routes"
ZONE = "gslb.yaml", "zones", "example.com"
APPS = "*.apps.example.com"
MAIL = {"name": "shop", "type": "MX", "data": "10 mx.example.net."}
FORWARD = SIGN_ON["auth"]["forward"]


def trees_of(texts):
    return {name: json.loads(text) for name, text in texts.items()}


def complaints(trees):
    """Return the errors that `gslb check` prints, or else its notes."""
    texts = {name: json.dumps(tree, indent=1).encode() for name, tree in trees.items()}
    folder = ConfigTexts(Path("/config"), texts)
    keys = KeyChecks(now=0.0, files=False)
    try:
        return notes(
            load(
                folder.directory,
                environment=None,
                keys=keys,
                geo_files=False,
                texts=folder,
                strict=True,
            )
        )
    except ConfigError as error:
        return [f"error: {one.message}: {one.remedy}" for one in error.problems]


def at(trees, path):
    for key in path:
        trees = trees.setdefault(key, []) if key == "records" else trees[key]
    return trees


def with_records(texts, *records):
    trees = trees_of(texts)
    at(trees, ZONE)["records"] = list(records)
    return {name: json.dumps(tree) for name, tree in trees.items()}


def aliased(alias, service=WWW):
    return files(site(), services={service: {"aliases": [alias], "http": site()}})


def sign_on(**keys):
    return {"auth": {"forward": FORWARD | keys}}


def rule(template):
    return {"request_headers": {"set": {"X-A": template}}}


def add(*path):
    """Follow "add this": to a mapping, or at the start of a list."""

    def follow(trees, text):
        place, value = at(trees, path), parse_yaml(text)
        place.insert(0, value) if isinstance(place, list) else place.update(value)

    return follow


def instead_of(old):
    """Follow "write this" for a text in the files."""

    def follow(trees, text):
        trees |= json.loads(json.dumps(trees, ensure_ascii=False).replace(old, text))

    return follow


RECORD = r"Add (\{.*\}) to the `records`", add(*ZONE, "records")
OPEN_ROUTE = r"before the others: (.*)", add(*ROUTES)
ASCII = r"ASCII form: ([\w.-]+)", instead_of("straße.example.org")

# The files, a pattern for what the remedy says to write, and where it goes.
CASES = {
    "an alias without a record": (aliased("shop.example.com"), *RECORD),
    "the bare domain as an alias": (aliased("example.com"), *RECORD),
    "an alias that has mail": (with_records(aliased("shop.example.com"), MAIL), *RECORD),
    "a wildcard as an alias": (aliased("*.shop.example.com"), *RECORD),
    "an alias of a wildcard": (aliased("shop.example.com", APPS), *RECORD),
    "a CNAME at the bare domain": (
        with_records(aliased("example.com"), {"name": "@", "type": "CNAME", "data": "www"}),
        r"write `(.*)` instead",
        add(*ZONE, "records", 0),
    ),
    "a record that hides a wildcard": (
        with_records(files(site(), services={APPS: {"http": site()}}), MAIL | {"name": "a.apps"}),
        r"a record with `(.*)`",
        lambda trees, text: add(*ZONE, "records")(trees, f"{{name: a.apps, {text}}}"),
    ),
    "an international alias": (aliased("straße.example.org"), *ASCII),
    "an international host of a route": (
        files(west={"routes": [to("other", host="straße.example.org"), to()]}),
        *ASCII,
    ),
    "an international origin": (
        files(site(cors={"origins": ["https://*.straße.example.org"]})),
        *ASCII,
    ),
    "an international target of a record": (
        with_records(files(site()), {"name": "a", "type": "CNAME", "data": "straße.example.org."}),
        r"ASCII form: ([\w.-]+)\.",
        ASCII[1],
    ),
    "a wildcard within a label": (
        files(site(cors={"origins": ["https://a*.example.com"]})),
        r"such as (\S+)",
        instead_of("https://a*.example.com"),
    ),
    "a login page that needs a login": (
        files(site(**sign_on(sign_in="/sso/start?u={target}"))),
        *OPEN_ROUTE,
    ),
    "a check that needs a login": (
        files(site(**SIGN_ON), services={WWW: {"check": {"type": "http", "path": "/health"}}}),
        *OPEN_ROUTE,
    ),
    "a slash before the way back": (
        files(site(**sign_on(sign_in="https://id.example.net/?u=/{target}"))),
        r"write (\S+) instead",
        instead_of("/{target}"),
    ),
    "nginx's variables in sign_in": (
        files(site(**sign_on(sign_in="https://id.example.net/?url=$scheme://$host$request_uri"))),
        r"original URL as (\S+);",
        instead_of("$scheme://$host$request_uri"),
    ),
    "nginx's name for the user": (
        files(site(**PASSWORD, **rule("$remote_user"))),
        r"write (\S+)",
        instead_of("$remote_user"),
    ),
    "an unverified field for the server": (
        files(site(**SIGN_ON, **rule("{header:X-B}"))),
        r"or write (\S+) if",
        instead_of("{header:X-B}"),
    ),
    "an unverified field for the subrequest": (
        files(site(**sign_on(subrequest_headers={"X-A": "{header:X-B}"}))),
        r"write (\S+) if",
        instead_of("{header:X-B}"),
    ),
    "headers of both a service and its route": (
        files(site(to(path="/a") | rule("1"), request_headers={"set": {"X-B": "1"}})),
        r"write `(skip_inherited.*?)`",
        add(*ROUTES, 0, "request_headers"),
    ),
    "a way around a guard": (
        files(site(to(path=ADMIN) | OFFICE, to(path="/v1/*") | {"rewrite": {"prefix": "/"}})),
        r"add `(may_bypass.*?)`",
        add(*ROUTES, 1),
    ),
    "a guard that covers the paths below it": (
        files(site(to(path="/admin") | OFFICE)),
        r"Write `(path: .*?)`",
        add(*ROUTES, 0, "match"),
    ),
}


@pytest.mark.parametrize(("texts", "pattern", "follow"), CASES.values(), ids=CASES)
def test_following_the_remedy_of_check_ends_its_complaint(texts, pattern, follow):
    trees = trees_of(texts)
    before = complaints(trees)
    [found] = filter(None, (re.search(pattern, one) for one in before))
    follow(trees, found[1])
    after = complaints(trees)
    assert [one for one in after if one.startswith("error") or re.search(pattern, one)] == []


def settings_in_messages():
    """Yield each setting that a text in the code of `gslb check` has in backticks, with its place."""
    for file in sorted(Path(gslb.config.__file__).parent.rglob("*.py")):
        nodes = list(ast.walk(ast.parse(file.read_text())))
        docstrings = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if isinstance(node, ast.Constant) and id(node) not in docstrings:
                for setting in re.findall(r"`([a-z]\w+: [^`…]+)`", str(node.value)):
                    yield f"{file.name}:{node.lineno}", setting


def keys_in(schema):
    """Yield each key that a JSON Schema has anywhere, with its own schema."""
    if isinstance(schema, dict):
        yield from schema.get("properties", {}).items()
    for child in schema.values() if isinstance(schema, dict) else schema:
        if isinstance(child, dict | list):
            yield from keys_in(child)


def test_each_setting_that_a_remedy_spells_out_is_in_the_schema():
    validators = defaultdict(list)
    for whole in map(validator, ("cluster", "region")):
        for key, schema in keys_in(whole.schema):
            validators[key].append(whole.evolve(schema=schema))

    def is_valid(setting):
        try:
            values = parse_yaml(f"{{{setting}}}")
        except YAMLError:
            return False
        return all(any(one.is_valid(values[key]) for one in validators[key]) for key in values)

    settings = list(settings_in_messages())
    assert [(place, one) for place, one in settings if not is_valid(one)] == []
    assert len(settings) > 40
