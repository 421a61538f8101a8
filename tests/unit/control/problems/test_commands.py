"""A suggested command has only names that this node knows, and changes only what is safe."""

import shlex
from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.cli.main import cli
from gslb.config.load import load
from gslb.config.schema.alerts import RulesSection
from gslb.control.problems.commands import CommandBuilder
from gslb.control.problems.merge import ClusterProblem
from gslb.health.overrides.override_map import Overrides
from gslb.model.problems import ProblemState
from tests.support.config.config_files import write
from tests.support.control.overrides import set_override
from tests.support.control.problems import about

FILES = {
    "gslb.yaml": """\
cluster: test
edges: {edge-1: {}}
zones: {example.com: {nameservers: {ns1: [192.0.2.53]}}}
services: {db.example.com: {regions: [eu, us]}}
""",
    "eu.yaml": """\
region: eu
location: {latitude: 50, longitude: 8}
addresses: [192.0.2.10]
url: http://192.0.2.10
balancer:
  listen: ["192.0.2.10:80"]
  pools: {web: {servers: [{id: a, host: 10.0.0.1, port: 80}, {host: "::1", port: 80}]}}
""",
    "us.yaml": """\
region: us
location: {latitude: 39, longitude: -77}
targets: [192.0.2.20]
url: http://192.0.2.20
check: {type: tcp}
""",
}


@pytest.fixture(scope="module")
def config(tmp_path_factory):
    return load(write(tmp_path_factory.mktemp("config"), FILES), environment={})


def command(config, rule, component, *, on="edge-1", by="eu/a", state=ProblemState.ACTIVE):
    overrides = Overrides("edge-1")
    for target, action in (("u*", "drain"), ("eu", "weight:10"), ("eu/web/a", "up")):
        set_override(overrides, target, action, author="ada", now_ms=1)
    problem = replace(
        ClusterProblem(rule, about(component), "page", 0.0, ""), nodes=(by,), state=state
    )
    return CommandBuilder(on, config, overrides.active(2)).with_command(problem).command


@pytest.mark.parametrize(
    ("rule", "component", "options", "expected"),
    [
        ("region_down", "eu", {}, "gslb history --subject eu"),
        ("service_down", "db.example.com@eu", {}, "gslb history --subject eu"),
        ("no_leader", "db.example.com", {}, "gslb history --subject db.example.com"),
        ("process_failed", "edge-1", {}, "gslb history --subject edge-1"),
        ("store_unreachable", "redis://192.0.2.1:6379", {}, ""),
        ("servers_down", "eu/web", {"on": "eu/b"}, "gslb servers --region eu"),
        ("servers_down", "eu/web", {"on": "us/a"}, "gslb history --subject eu"),
        ("scaling_suspended", "eu/web", {"on": "eu/a"}, "gslb servers scaling --region eu"),
        ("server_slow", "eu/web/a", {}, "gslb drain eu/web/a"),
        ("server_slow", "eu/web/[::1]:80", {}, "gslb drain 'eu/web/[::1]:80'"),
        ("server_slow", "eu/web/a", {"state": ProblemState.STALE}, "gslb history --subject eu"),
        ("server_slow", "eu/web", {"on": "eu/a"}, "gslb history --subject eu"),
        ("server_slow", "eu/web/discovered", {}, "gslb history --subject eu"),
        ("server_slow", "eu/web/discovered", {"on": "eu/a"}, "gslb drain eu/web/discovered"),
        ("override_stale", "eu/web/a", {}, "gslb undrain eu/web/a"),
        ("override_stale", "u*", {"by": "edge-1"}, ""),
        ("override_stale", "u* forgotten", {"by": "edge-1"}, "gslb undrain 'u*'"),
        ("override_stale", "u* failback", {"by": "edge-1"}, "gslb undrain 'u*'"),
        ("override_stale", "eu forgotten", {}, "gslb override weight eu auto"),
    ],
)
def test_the_command_for_a_problem(config, rule, component, options, expected):
    assert command(config, rule, component, **options) == expected
    if expected:
        _, name, *arguments = shlex.split(expected)
        parser = cli.get_command(None, name)
        if arguments and arguments[0] in getattr(parser, "commands", ()):
            parser = parser.commands[arguments.pop(0)]
        parser.make_context(name, arguments)  # raises if it is invalid


PARTS = st.sampled_from(["eu", "us", "web", "a", "u*", "*", "/", "@", " ", "--node", "$(x)"])


@given(st.sampled_from(list(RulesSection.model_fields)), st.lists(PARTS, max_size=7).map("".join))
def test_a_region_can_have_only_its_own_targets_changed(config, rule, component):
    assert " ".join(shlex.split(command(config, rule, component))[1:]) in {
        "",
        "zone claims",
        "history --subject eu",
        "history --subject us",
        "drain eu/web/a",
        "undrain eu/web/a",
        "override weight eu auto",
    }
