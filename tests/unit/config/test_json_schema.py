"""The JSON Schemas accept what gslb accepts, and find typical mistakes.

tests/integration/repo/test_docs.py tries the documents.
"""

import json
from collections.abc import Iterator

import pytest
from click.testing import CliRunner
from jsonschema import Draft7Validator
from pydantic import ValidationError

from gslb.cli.main import cli
from gslb.config.files.texts import ConfigTexts
from gslb.config.json_schema import FILES, json_schema
from gslb.config.load import ConfigFolder
from gslb.config.schema.short_forms import expand
from tests.support.config.json_schema import parse_yaml, schema_errors, validator
from tests.support.repo.source_files import ROOT

CONFIGURATIONS = sorted(
    path
    for top in ("regions", "deploy", "tests", "docs")
    for main in (ROOT / top).rglob("gslb.yaml")
    for path in main.parent.glob("*.yaml")
    if "{{options}}" not in path.read_text()  # a template
)
REGION = "region: a\nlocation: {latitude: 1, longitude: 2}\nurl: http://a.example.com\n"
SERVERS = "servers: [{host: a, port: 80}]"


def cluster(text):
    return "cluster", f"cluster: a\n{text}"


def service(text):
    return cluster(f"services: {{a.example.com: {{regions: [a], {text}}}}}")


def zone(text):
    return cluster(f"zones: {{example.com: {{nameservers: {{ns: [192.0.2.1]}}, {text}}}}}")


def balancer(text="", pool=SERVERS, listen='"0.0.0.0:80"'):
    keys = f"listen: [{listen}], pools: {{web: {{{pool}}}}}, {text}"
    return "region", f"{REGION}addresses: [192.0.2.1]\nbalancer: {{{keys}}}"


def pool(text):
    return balancer(pool=f"{SERVERS}, {text}")


def route(text):
    return balancer(f"routes: [{{pool: web, {text}}}]")


def tls(text):
    return balancer(listen=f'{{address: "0.0.0.0:443", tls: {{{text}}}}}')


# Each pair differs only in the mistake.
RIGHT_AND_WRONG = [
    (cluster, "services: {}", "service: {}"),
    (cluster, "log: {level: info}", "log: {level: verbose}"),
    (cluster, "reload: {canary: 1m30s}", "reload: {canary: 90}"),
    (cluster, "reload: {canary: 0.5s}", "reload: {canary: 2min}"),
    (cluster, "reload: {moves_max: 20%}", "reload: {moves_max: 0.2}"),
    (cluster, "edge: {workers: auto}", "edge: {workers: all}"),
    (cluster, "edges: {a: {workers: 2}}", "edges: [a]"),
    (cluster, 'edge: {dns: {listen: ["0.0.0.0:53"]}}', "edge: {dns: {listen: 53}}"),
    (cluster, "geo: {database: null}", "geo: {database: false}"),
    (cluster, "probe: {ca: null}", "probe: {rise: 0}"),
    (cluster, "secrets: {cluster: [{file: a}, {env: B}]}", "secrets: {cluster: hunter2}"),
    (cluster, "state: {redis: [{env: A}, redis://a]}", "state: {redis: [{url: redis://a}]}"),
    (cluster, "acme: {agree_to_terms: true}", "acme: {agree_to_terms: yes}"),
    (cluster, "alerts: {rules: {region_down: {for: 1m}}}", "alerts: {rules: {region_dwn: {}}}"),
    (zone, "file: a.zone", "records: {file: a.zone}"),
    (zone, "records: [{name: a, type: A, data: 192.0.2.1}]", "records: [{name: a, type: A}]"),
    (service, "steering: [nearest]", "steering: [nearst]"),
    (service, "steering: [{nearest: null}]", "steering: nearst"),
    (service, "steering: [{weighted: {by: answer}}]", "steering: [{weighted: {by: request}}]"),
    (service, "steering: [{weighted: {weights: {a: 1}}}]", "steering: [{weighted: {a: 1}}]"),
    (service, "when_all_down: {fallback: [192.0.2.1]}", "when_all_down: fallback"),
    (service, "ttl: 30s", "ttl: 30"),
    (service, "check: {type: exec, command: [/a]}", "check: {type: exec, command: /a}"),
    (service, "failback: after 10m", "failback: never"),
    (service, "check: {type: http, path: /, expect: 200}", "check: {type: tcp, path: /}"),
    (pool, "algorithm: LEAST-CONN", "algorithm: least_conections"),
    (pool, "algorithm: {Maglev: {table_size: 251}}", "algorithm: {maglev: {size: 251}}"),
    (pool, "health: none", "health: /"),
    (pool, "health: {type: http, interval: 1s}", "health: {type: htp}"),
    (pool, "retries: {on: [connect, 503]}", "retries: {on: [connect, 404]}"),
    (pool, "sticky: {failback: never}", "sticky: true"),
    (lambda port: balancer(pool=f"servers: [{{host: a, port: {port}}}]"), "80", '"80"'),
    (lambda port: balancer(pool=f"servers: [{{host: a, port: {port}}}]"), "65535", "65536"),
    (route, "match: {method: [GET, HEAD]}", "match: {methods: [GET]}"),
    (route, "match: {headers: {X-A: {present: true}}}", "match: {headers: {X-A: {suffix: a}}}"),
    (route, "match: {path: {regex: /a.*}}", "match: {path: {prefix: /a}}"),
    (tls, "certificates: auto", "certificates: automatic"),
    (tls, "certificates: [{certificate: a, key: b}]", "certificates: [{certificate: a}]"),
    (tls, 'certificates: auto, min_version: "1.3"', "certificates: auto, min_version: 1.3"),
]


def verdicts(kind: str, text: str) -> tuple[bool, bool]:
    """Whether gslb accepts a file, and whether the schema does."""
    document = parse_yaml(text)
    try:
        FILES[kind].model_validate_json(
            json.dumps(expand(document, FILES[kind])),
            context=ConfigFolder(ROOT, None, ConfigTexts(ROOT)),
        )
    except ValidationError:
        return False, validator(kind).is_valid(document)
    return True, validator(kind).is_valid(document)


@pytest.mark.parametrize(
    ("file", "right", "wrong"), RIGHT_AND_WRONG, ids=[case[2] for case in RIGHT_AND_WRONG]
)
def test_the_schema_agrees_with_gslb(file, right, wrong):
    assert verdicts(*file(right)) == (True, True)
    assert verdicts(*file(wrong)) == (False, False)


def test_all_configurations_of_the_repository_are_accepted():
    assert len(CONFIGURATIONS) > 10
    assert {path: errors for path in CONFIGURATIONS if (errors := schema_errors(path))} == {}


@pytest.mark.parametrize("kind", FILES)
def test_the_command_prints_a_valid_schema(kind):
    Draft7Validator.check_schema(
        json.loads(CliRunner().invoke(cli, ["generate", "schema", kind]).output)
    )


def unchecked_values(schema, path: str) -> Iterator[str]:
    if isinstance(schema, list):
        for item in schema:
            yield from unchecked_values(item, path)
    elif isinstance(schema, dict) and schema.keys() <= {"description"}:
        yield path
    elif isinstance(schema, dict):
        for keyword, value in schema.items():
            if keyword in {"properties", "definitions"}:
                for key, inner in value.items():
                    yield from unchecked_values(inner, f"{path}.{key}")
            else:
                yield from unchecked_values(value, path)


@pytest.mark.parametrize("kind", FILES)
def test_every_value_has_a_type(kind):
    """A value with a parser of its own needs a `WrittenAs` (gslb/model/keys.py)."""
    assert list(unchecked_values(json_schema(kind), kind)) == []


def test_editors_get_meanings_defaults_and_the_names_of_plugins():
    definitions = json_schema("region")["definitions"]
    assert definitions["Retries"]["properties"]["attempts"]["description"].endswith("default: `2`")
    assert "round_robin" in definitions["algorithm"]["anyOf"][0]["enum"]
    assert "a prime" in definitions["algorithm.maglev"]["properties"]["table_size"]["description"]
