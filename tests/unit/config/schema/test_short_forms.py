"""A short form means the same as its long form, in gslb and in the JSON Schema."""

import pytest
from click.testing import CliRunner

from gslb.cli.main import cli
from gslb.config.compile.plan import compile_plan
from tests.support.config.config_files import FILES, changed, loaded, problems
from tests.support.config.json_schema import schema_errors

STEERING = "gslb.yaml", "steering: [nearest]"
TTL = "gslb.yaml", "ttl: {min: 5s, max: 10s}"
SERVERS = "east.yaml", "servers: [{host: backend.example.net, port: 80}]"
LISTEN = "east.yaml", 'listen: ["0.0.0.0:80"]'
FAILBACK = "failback: immediate\n    "
RETRIES = "west.yaml", "retries: {attempts: 3}"
CHECK = "west.yaml", "type: http, path: /health"


def with_text(place, text):
    file, old = place
    return {file: changed(file, old, text)}


@pytest.mark.parametrize(
    ("place", "short", "long"),
    [
        (STEERING, FAILBACK + "steering: failover", FAILBACK + "steering: [failover]"),
        (
            STEERING,
            FAILBACK + "steering: {failover: {order: east}}",
            FAILBACK + "steering: [{failover: {order: [east]}}]",
        ),
        (STEERING, "overflow: {west: east}", "overflow: {west: [east]}"),
        (("gslb.yaml", "regions: [east]"), "regions: east", "regions: [east]"),
        (TTL, "ttl: 30s", "ttl: {min: 5s, max: 30s}"),
        (TTL, "ttl: 3s", "ttl: {min: 3s, max: 3s}"),
        (TTL, "ttl: {max: 3s}", "ttl: {min: 3s, max: 3s}"),
        (SERVERS, "servers: a.example:81", "servers: [{host: a.example, port: 81}]"),
        (SERVERS, "servers: {host: a, port: 81}", "servers: [{host: a, port: 81}]"),
        (
            SERVERS,
            'servers: [10.0.0.1:81, "[::1]:82", unix:/run/a:1, {host: a, port: 83}]',
            (
                'servers: [{host: 10.0.0.1, port: 81}, {host: "::1", port: 82}, '
                '{host: "unix:/run/a:1"}, {host: a, port: 83}]'
            ),
        ),
        (LISTEN, "listen: 0.0.0.0:81", 'listen: [{address: "0.0.0.0:81"}]'),
        (RETRIES, "retries: {on: 503}", "retries: {on: [503]}"),
        (CHECK, 'type: http, headers: "X-A: b"', 'type: http, headers: ["X-A: b"]'),
    ],
)
def test_a_short_form_means_its_long_form(place, short, long, tmp_path):
    expected = loaded(tmp_path, with_text(place, long))
    config = loaded(tmp_path, with_text(place, short))
    assert CliRunner().invoke(cli, ["check", str(tmp_path)]).exit_code == 0
    for region in (None, "west", "east"):
        assert compile_plan(config, region=region) == compile_plan(expected, region=region)
    assert schema_errors(tmp_path / place[0]) == []


@pytest.mark.parametrize(
    ("place", "text", "lines_below", "message"),
    [
        (STEERING, "steering: failovr", 0, "did you mean 'failover'"),
        (STEERING, "steering:\n      failover:\n        order: north", 2, "north"),
        (TTL, "ttl: 30", 0, "is not a duration"),
        (TTL, "ttl: {min: 5s, max: 3s}", 0, "min is greater than max"),
        (SERVERS, "servers:\n        - a:80\n        - b:65536", 2, "65536 is out of range"),
        (SERVERS, "servers:\n        - a:80\n        - b", 2, "'port' is missing"),
        (SERVERS, "servers:\n        - a:80\n        - 2001:db8::1", 2, "'port' is missing"),
        (SERVERS, "servers:\n        host: a\n        port: x", 2, "'x' is not a whole number"),
        (CHECK, "type: exec, command: /bin/check --quick", 0, "is not a list"),
    ],
)
def test_an_error_in_a_short_form_has_its_line(place, text, lines_below, message, tmp_path):
    file, old = place
    line = FILES[file].partition(old)[0].count("\n") + 1 + lines_below
    [problem] = problems(tmp_path, with_text(place, text))
    assert (problem.file, problem.line) == (str(tmp_path / file), line)
    assert message in str(problem)
