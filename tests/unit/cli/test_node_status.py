"""What people read of a node's answers."""

from click.testing import CliRunner

from gslb.admin.client import NodeUnreachable
from gslb.cli.answers import Responses
from gslb.cli.node_status import print_node_statuses
from gslb.cli.overrides import print_result
from gslb.cli.status import status
from gslb.control.cluster.nodes.models import NodeStatus
from gslb.control.overrides.models import OverrideList
from gslb.health.overrides.display import ActiveOverride
from tests.support.clusters.sandbox import free_port

STORE = {
    "endpoint": "redis://127.0.0.1:6379",
    "kind": "single",
    "up": True,
    "reason": "",
    "age_s": 0.1,
    "round_trip_s": 0.001,
    "failures": 0,
}


def print_status(*sections):
    """Prints the status of edge-1, edge-2 and so on, each with some additional fields."""
    responses = Responses()
    for number, fields in enumerate(sections, 1):
        name = f"edge-{number}"
        responses.add(
            name, {"node": name, "role": "edge", "plan_generation": 1, **fields}, NodeStatus
        )
    print_node_statuses(responses)


def test_a_problem_of_a_worker_is_the_first_line_of_the_status(capsys):
    print_status({}, {"problems": ["worker 2 is not responding, for 4 s"]})
    assert capsys.readouterr().out.startswith("edge-2: worker 2 is not responding, for 4 s\n")


def test_the_first_reports_of_nodes_are_no_fault_of_the_store(capsys):
    for ignored, shown in (
        ({"unproven": 3}, ""),
        ({"unproven": 3, "signature": 2}, "2 values ignored (signature)"),
    ):
        print_status({"store": [STORE | {"ignored": ignored}]})
        text = capsys.readouterr().out
        assert shown in text
        assert text.count("ignored") == bool(shown)


def test_an_override_is_named_once(capsys):
    drain = ActiveOverride(target="fra", action="drain")
    other = ActiveOverride(target="nyc", action="down")
    for action, active in (("drain", [drain]), ("drain", [drain, other]), ("auto", [])):
        print_result(Responses({"edge-1": OverrideList(active)}), action, "fra")
    assert capsys.readouterr().out.splitlines() == [
        "edge-1: drain fra is active",
        "edge-1: drain fra is active; other overrides: down nyc",
        "edge-1: fra has no drain or force override any more",
    ]


def test_a_weight_is_named_once_and_its_removal_is_reported(capsys):
    drain = ActiveOverride(target="fra", action="drain")
    weight = ActiveOverride(target="fra", action="weight:25")
    for action, active in (("weight:25", [weight]), ("weight:auto", [drain]), ("auto", [weight])):
        print_result(Responses({"edge-1": OverrideList(active)}), action, "fra")
    assert capsys.readouterr().out.splitlines() == [
        "edge-1: weight:25 fra is active",
        "edge-1: fra has no weight override any more; other overrides: drain fra",
        "edge-1: fra has no drain or force override any more; other overrides: weight:25 fra",
    ]


def test_a_node_that_is_not_running_is_named_by_its_url():
    url = f"http://127.0.0.1:{free_port()}"
    result = CliRunner().invoke(status, ["--node", url])
    assert result.output == f"not running here: {url}\n"


def test_a_successful_command_names_only_the_stopped_nodes_that_belong_to_this_host(capsys):
    responses = Responses({"edge-1": OverrideList([])})
    refused = NodeUnreachable("refused", is_refused=True)
    responses.add_failure("nyc", refused, "http://127.0.0.1:9471")
    responses.add_failure("fra", refused, "unix:/run/gslb-region-fra/gslb-admin.sock")
    print_result(responses, "auto", "fra")
    assert capsys.readouterr().out.splitlines() == [
        "not running here: fra",
        "edge-1: fra has no drain or force override any more",
    ]


def test_the_status_shows_certificates_that_are_not_used(capsys):
    files = [
        {"certificate": "good.crt", "problem": ""},
        {"certificate": "b.pem", "problem": "another key"},
        {"certificate": "ca.pem", "problem": "no file"},
    ]
    print_status({"certificates": files})
    text = capsys.readouterr().out
    assert "good.crt" not in text
    assert all(one in text for one in ("b.pem", "another key", "ca.pem", "no file"))
