"""The command line: which configuration folder a command reads, and words that it refuses."""

import json
import re
import textwrap
from pathlib import Path
from types import SimpleNamespace

import click
import pytest
from click.testing import CliRunner

from gslb.admin import client
from gslb.admin.config_responses import AdminUrls
from gslb.admin.configured_nodes import configured_nodes
from gslb.admin.explanation import ExplainError
from gslb.cli.delegation import configured
from gslb.cli.main import cli
from gslb.common.json_documents import to_json
from gslb.common.packaged_data import regions_directory
from tests.support.config.config_files import FILES, loaded, write
from tests.support.measuring.imports import imports, slow_imports


@pytest.fixture
def run(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GSLB_CONFIG", raising=False)
    return CliRunner().invoke


@pytest.mark.parametrize(
    "line", ["check", "status", "drain eu-west", "servers", "explain www.example.com --client ::1"]
)
def test_outside_a_clusters_folder_no_command_uses_the_sample(run, line):
    missing = run(cli, line.split())
    assert missing.exit_code == 2
    assert "regions: can't read the directory" in missing.output
    assert "--config or GSLB_CONFIG" in missing.output


def test_check_names_the_folder(run, tmp_path):
    (tmp_path / "regions").mkdir()
    write(Path("regions"), FILES)
    assert run(cli, ["check"]).output.startswith("regions is valid: cluster test;")


def test_help_lists_the_commands_by_task_without_importing_them(run, monkeypatch):
    monkeypatch.setattr("gslb.cli.main.importlib", None)
    output = run(cli, ["--help"]).output
    assert "Move traffic:\n  drain " in output
    for name in cli.list_commands(click.Context(cli)):
        assert f"\n  {name} " in output


def test_help_imports_no_slow_library():
    imported = imports("-m", "gslb", "--help")
    assert "gslb.cli.main" in imported
    assert imported & {"pydantic", "rich", "asyncio", "ctypes", "logging"} == set()


@pytest.mark.slow
def test_check_imports_no_code_of_a_running_node():
    imported = imports("-m", "gslb", "check", "--config", str(regions_directory()))
    assert "gslb.config.compile.plan" in imported
    assert imported & {"aiohttp", "cryptography", "gslb.control.status"} == set()


def test_a_command_that_is_given_its_node_imports_no_yaml_parser(tmp_path):
    stopped_node = f"unix:{tmp_path}/admin.sock"
    imported = imports("-m", "gslb", "status", "--node", stopped_node, exit_codes=[2])
    assert "gslb.cli.node_status" in imported  # a lazy import
    assert "gslb.config.files.yaml_reader" not in imported


def test_commands_that_only_ask_nodes_import_no_slow_module():
    modules = (
        "alerts certificates claims cluster_status config explain history node_status overrides "
        "pause reload servers status"
    )
    imports = ", ".join(f"gslb.cli.{name}" for name in modules.split())
    assert slow_imports("-c", f"import {imports}") == set()


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("stauts", "unknown command 'stauts'; did you mean 'status'?"),
        ("zone imprt", "No such command 'imprt'. Did you mean 'import'?"),
        ("xyzzy", "unknown command 'xyzzy'; known: alerts, apply,"),
    ],
)
def test_a_mistyped_command_gets_a_suggestion(line, message, run):
    result = run(cli, line)
    assert result.exit_code == 2
    assert message in result.stderr


@pytest.mark.parametrize(("line", "word"), [("gslb undr", "undrain"), ("gslb edge --na", "--name")])
def test_shell_completion_finds_commands_and_options(line, word, run, monkeypatch):
    monkeypatch.setattr("gslb.common.linux.require_linux", pytest.fail)
    shell = {
        "_GSLB_COMPLETE": "bash_complete",
        "COMP_WORDS": line,
        "COMP_CWORD": str(line.count(" ")),
    }
    assert run(cli, prog_name="gslb", env=shell).output == f"plain,{word}\n"


def test_keys_command_prints_valid_config_for_setup_and_rotation(run, tmp_path):
    """Once for a cluster without own keys, then for one edge that gets another key."""
    main, key = tmp_path / "regions/gslb.yaml", tmp_path / "regions/node.key"
    main.parent.mkdir()
    write(main.parent, FILES)
    first = run(cli, ["generate", "keys"]).output
    blocks = re.findall(r"^  (?:secrets|node_keys):\n(?:    .*\n)+", first, re.MULTILINE)
    private = dict(re.findall(r"^  (\S+): ([0-9a-f]{64})$", first, re.MULTILINE))
    assert private.keys() == {"edge-1", "edge-2", "west", "east"}
    key.write_text(private["edge-1"])
    text = textwrap.dedent("".join(blocks)).replace("  node: ", "  cluster: {env: KEY}\n  node: ")
    main.write_text(FILES["gslb.yaml"] + text)
    assert run(cli, ["check"], env={"KEY": "x" * 32}).exit_code == 0
    again = run(cli, ["generate", "keys", "edge-1"], env={"KEY": "x" * 32}).output
    old = re.search(r"edge-1: \[(.*)\]", text)[1]
    assert f"    edge-1: [{old}, " in again and "3. Remove the keys" in again
    key.unlink()
    pairs = json.loads(run(cli, ["generate", "keys", "edge-1", "--json"]).output)
    assert pairs.keys() == {"edge-1"} and pairs["edge-1"].keys() == {"private", "public"}
    assert "did you mean 'edge-1'" in run(cli, ["generate", "keys", "edgy-1"]).output


def test_the_environment_names_the_folder(run, tmp_path):
    (tmp_path / "mine").mkdir()
    write(Path("mine"), FILES)
    done = run(cli, ["check"], env={"GSLB_CONFIG": "mine"})
    assert (done.exit_code, done.output.partition(" is ")[0]) == (0, "mine")
    assert run(cli, ["check", "--config", "other"], env={"GSLB_CONFIG": "mine"}).exit_code == 2


def test_the_environment_names_the_folder_also_for_commands_of_a_group(run):
    assert run(cli, ["servers", "set", "--help"], env={"GSLB_CONFIG": "mine"}).exit_code == 0
    refused = run(cli, ["servers", "--config", "mine", "set", "web/a", "--weight", "2"])
    assert refused.exit_code == 2
    assert "put the options after the subcommand" in refused.output


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["example.com"], "enter these name servers at your registrar"),
        (["example.com", "--cname"], "example.com is a registered domain"),
        (["exmple.com"], "did you mean 'example.com'?"),
        *(
            (["example.com", "--parent", one], "is not an address")
            for one in ("ns1", "192.0.2.1:99999")
        ),
    ],
)
def test_delegation_explains_registered_domains_and_invalid_arguments(words, said, run, tmp_path):
    assert "--config or GSLB_CONFIG" in run(cli, ["zone", "delegation", *words]).output
    (tmp_path / "regions").mkdir()
    write(tmp_path / "regions", FILES)
    done = run(cli, ["zone", "delegation", *words])
    assert said in done.output
    assert done.exit_code == (0 if words == ["example.com"] else 2)


def test_only_answers_that_edges_must_share_are_compared(tmp_path):
    rotating = (
        "services:\n  turn.example.com: {regions: [west], steering: [{weighted: {by: answer}}]}\n"
    )
    east = "region: east\nlocation: {latitude: 1, longitude: 1}\ntargets: [lb.example.net]\nurl: http://lb.example.net\n"
    files = {**FILES, "gslb.yaml": FILES["gslb.yaml"].replace("services:\n", rotating)}
    write(tmp_path, files)
    assert configured(tmp_path, "example.com").services == ("www.example.com", "api.example.com")
    (tmp_path / "a.key").write_text("A" * 43 + "=")
    secondaries = "    ttl: 1h\n    secondaries: [{key: a, secret: {file: a.key}}]\n"
    write(
        tmp_path, {**files, "gslb.yaml": files["gslb.yaml"].replace("    ttl: 1h\n", secondaries)}
    )
    assert configured(tmp_path, "example.com").services == (), "they can't steer"
    # each edge resolves the name itself
    write(tmp_path, {**files, "east.yaml": f"{east}check: {{type: tcp}}\n"})
    assert configured(tmp_path, "Example.com.").services == ()


@pytest.mark.parametrize(("limit", "is_compared"), [(1, False), (2, True)])
def test_a_rotating_choice_of_addresses_is_not_compared(limit, is_compared, tmp_path):
    service = (
        "services:\n  one.example.com: {regions: [west], addresses: {west: [192.0.2.1, 192.0.2.2]},"
        f" steering: [{{limit: {{addresses: {limit}}}}}]}}\n"
    )
    write(tmp_path, {**FILES, "gslb.yaml": FILES["gslb.yaml"].replace("services:\n", service)})
    assert ("one.example.com" in configured(tmp_path, "example.com").services) is is_compared


@pytest.mark.parametrize(("listen", "shown"), [('["127.0.0.1:8080"]', True), ("[]", False)])
def test_explain_shows_a_front_door_only_where_there_is_one(
    listen, shown, run, tmp_path, monkeypatch
):
    def ask(*_, **__):
        raise client.NodeUnreachable("nothing listens there", is_refused=True)

    monkeypatch.setattr(client, "request_json", ask)
    own = f"edge-1: {{frontdoor: {{listen: {listen}}}}}"
    write(tmp_path, {**FILES, "gslb.yaml": FILES["gslb.yaml"].replace("edge-1: {}", own)})
    done = run(
        cli, ["explain", "www.example.com", "--client", "192.0.2.1", "--config", str(tmp_path)]
    )
    assert done.exit_code == 0, done.output
    assert "AAAA  " in done.output
    assert ("front door" in done.output) is shown


def test_explain_queries_the_next_edge_if_the_first_is_down(run, tmp_path, monkeypatch):
    def request(url, *_, **__):
        if url != "http://127.0.0.1:9480":
            raise client.NodeUnreachable("nothing listens there", is_refused=True)
        raise ExplainError("the response of the second edge")

    monkeypatch.setattr(client, "request_json", request)
    write(tmp_path, FILES)
    done = run(
        cli, ["explain", "www.example.com", "--client", "192.0.2.1", "--config", str(tmp_path)]
    )
    assert done.output == "gslb: the response of the second edge\n"


def test_a_part_of_an_ipv6_address_is_never_the_name_of_an_emoji(run, tmp_path, monkeypatch):
    def ask(*_, **__):
        raise client.NodeUnreachable("nothing listens there", is_refused=True)

    monkeypatch.setattr(client, "request_json", ask)
    write(tmp_path, FILES)
    done = run(
        cli,
        ["explain", "www.example.com", "--client", "2001:db8:1:100::1", "--config", str(tmp_path)],
    )
    assert "www.example.com for 2001:db8:1:100::1: " in done.output


def test_explain_without_a_node_shows_the_answer_for_each_possible_leader(
    run, tmp_path, monkeypatch
):
    def ask(*_, **__):
        raise client.NodeUnreachable("nothing listens there", is_refused=True)

    monkeypatch.setattr(client, "request_json", ask)
    leader = "steering: [leader]\n    families: together\n    check: {type: http, path: /primary}"
    text = (
        FILES["gslb.yaml"]
        .replace("steering: [nearest]", leader)
        .replace("CNAME, data: mail", "CNAME, data: www")
    )
    write(tmp_path, {**FILES, "gslb.yaml": text})
    done = run(
        cli, ["explain", "blog.example.com", "--client", "192.0.2.1", "--config", str(tmp_path)]
    )
    said = " ".join(done.output.split())
    assert "blog.example.com leads to www.example.com" in said
    assert "if west is the leader: 192.0.2.10 if east is the leader: 198.51.100.10" in said
    assert "nothing" not in said


REDIS = {"kind": "single", "up": True}
LOST = {**REDIS, "up": False}


@pytest.mark.parametrize(
    "order", [["drain", "west"], ["undrain", "west"], ["override", "weight", "west", "50%"]]
)
@pytest.mark.parametrize(
    ("store", "warning"),
    [
        (
            [],
            "The nodes share no Redis: run this command on the hosts of east, edge-2, west, too.",
        ),
        (
            [LOST],
            "The shared Redis can't be reached: run this command on the hosts of east, edge-2, west, too.",
        ),
        ([LOST, REDIS], ""),
    ],
)
def test_an_override_that_other_nodes_do_not_get_names_them(
    order, store, warning, run, tmp_path, monkeypatch
):
    def ask(url, path, **_):
        if not url.endswith(":9470"):
            raise client.NodeUnreachable("nothing listens there", is_refused=True)
        answers = {"/drain-cost": {"lost_logins": []}, "/overrides": {"overrides": []}}
        answers["/admin-urls"] = to_json(
            AdminUrls("edge-1", configured_nodes(loaded(tmp_path, {})))
        )
        return answers.get(path, {"node": "edge-1", "role": "edge", "store": store})

    monkeypatch.setattr(client, "request_json", ask)
    done = run(cli, [*order, "--config", str(write(tmp_path, FILES))])
    assert done.exit_code == 0, done.output
    assert [line for line in done.output.splitlines() if "Redis" in line] == (
        [warning] if warning else []
    )


@pytest.mark.parametrize(("refusing", "is_partial"), [(":9470", False), (":9471", True)])
def test_an_override_that_a_node_refuses_after_another_accepted_it_is_reported_as_partial(
    refusing, is_partial, run, monkeypatch
):
    def ask(url, path, **_):
        if path == "/overrides" and url.endswith(refusing):
            raise client.NodeRefused("a rule says no", 409, {})
        return {"lost_logins": [], "overrides": [], "node": "edge-1", "store": []}

    monkeypatch.setattr(client, "request_json", ask)
    urls = {
        "edge-1": "http://127.0.0.1:9470",
        "west": "http://127.0.0.1:9471",
        "east": "http://127.0.0.1:9472",
    }
    monkeypatch.setattr("gslb.cli.overrides.node_urls", lambda *_, **__: urls)
    for options in ([], ["--json"]):
        done = run(cli, ["drain", "west", *options])
        said = "only partly applied: edge-1 accepted it, west refused, and it was not sent to east."
        assert (done.exit_code, said in done.stderr, "gslb undrain west" in done.stderr) == (
            2,
            is_partial,
            is_partial,
        )
        assert "run this command on the hosts" not in done.output


def test_a_drain_tells_the_later_nodes_that_one_has_accepted_it(run, monkeypatch):
    told = []

    def ask(url, path, *, method="GET", fields=None, **_):
        if method == "POST":
            told.append(bool(fields))
            if url.endswith(":9470"):
                raise client.NodeRefused("unknown here", 404, {})
        return {"lost_logins": [], "overrides": [], "node": "edge-1", "store": []}

    monkeypatch.setattr(client, "request_json", ask)
    urls = {f"node-{index}": f"http://127.0.0.1:947{index}" for index in range(3)}
    monkeypatch.setattr("gslb.cli.overrides.node_urls", lambda *_, **__: urls)
    assert run(cli, ["drain", "west"]).exit_code == 0
    assert told == [False, False, True]


@pytest.mark.parametrize(
    ("takes_s", "code", "said"), [(170, 0, "all workers are ready"), (190, 2, "not done within")]
)
def test_a_restart_waits_three_minutes_for_a_busy_node(takes_s, code, said, run, monkeypatch):
    clock = SimpleNamespace(now=0.0, monotonic=lambda: clock.now)
    clock.sleep = lambda seconds: setattr(clock, "now", clock.now + seconds)
    status = {
        "node": "edge-1",
        "version": "1",
        "role": "edge",
        "restarts_refused": 0,
        "processes": [],
        "configuration": {},
    }
    monkeypatch.setattr("gslb.cli.reload.time", clock)
    monkeypatch.setattr(
        client, "request_json", lambda *_, **__: status | {"incarnation": int(clock.now > takes_s)}
    )
    done = run(cli, ["restart", "--node", "http://127.0.0.1:9470"])
    assert (done.exit_code, said in done.output) == (code, True), done.output


@pytest.mark.parametrize(("words", "is_told"), [(["--dry-run"], True), ([], False)])
def test_only_a_dry_run_waits_for_a_busy_node_to_count_the_cost(words, is_told, run, monkeypatch):
    def ask(url, path, timeout_s=0.0, **_):
        if path == "/drain-cost" and timeout_s < 20:
            raise client.NodeUnreachable("no answer", was_connected=True)
        return {
            "target": "west",
            "action": "drain",
            "allowed": True,
            "violation": "",
            "lost_logins": [{"region": "west", "reason": "", "networks": 1}],
            "overrides": [],
            "store": [REDIS],
        }

    monkeypatch.setattr(client, "request_json", ask)
    done = run(cli, ["drain", "west", *words, "--node", "http://127.0.0.1:9470"])
    assert (done.exit_code, "log in again" in done.output) == (0, is_told), done.output


def test_a_drain_reports_its_cost_first_and_does_not_depend_on_it(run, tmp_path, monkeypatch):
    lost = {"region": "west", "reason": "another balancer serves west", "networks": 10}
    asked, costs = [], [{"lost_logins": [lost]}, {"lost_logins": [{**lost, "networks": 0}]}, None]

    def ask(url, path, **words):
        if not url.endswith(":9470"):
            raise client.NodeUnreachable("nothing listens there", is_refused=True)
        asked.append(words.get("method", path))
        if path == "/drain-cost" and costs[0] is None:  # a node that refuses the request
            raise client.NodeRefused("there is no /drain-cost", 404, {})
        if "dry_run" in words:
            return {"target": "west", "action": "drain", "allowed": True, "violation": ""}
        return {"/drain-cost": costs[0], "/overrides": {"overrides": []}}.get(
            path, {"node": "edge-1", "role": "edge", "store": []}
        )

    monkeypatch.setattr(client, "request_json", ask)
    files = ["--config", str(write(tmp_path, FILES))]
    first = run(cli, ["drain", "west", *files]).output
    assert first.startswith(
        "west: users from about 10 networks will have to log in again: another balancer serves"
    )
    assert asked[:3] == ["/admin-urls", "/drain-cost", "POST"]
    costs.pop(0)
    asked.clear()
    assert (
        "west: its users will have to log in"
        in run(cli, ["drain", "west", "--dry-run", *files]).output
    )
    assert asked == ["/admin-urls", "/drain-cost", "POST"]
    costs.pop(0)
    done = run(cli, ["drain", "west", *files])
    assert (done.exit_code, "log in" in done.output) == (0, False)
    refused = run(cli, ["drain", "west", "--dry-run", *files])
    assert (refused.exit_code, "there is no /drain-cost" in refused.output) == (2, True)


@pytest.mark.parametrize(
    "command", ["alerts silence", "certificates revoke www.example.com", "servers reset web/a"]
)
def test_options_before_a_subcommand_are_refused_rather_than_ignored(command, tmp_path):
    group, subcommand, *arguments = command.split()
    words = [group, "--node", "http://127.0.0.1:1", subcommand, *arguments]
    result = CliRunner().invoke(cli, words, env={"GSLB_CONFIG": str(tmp_path)})
    assert result.exit_code == 2
    assert f"put the options after the subcommand: gslb {group} {subcommand}" in result.stderr
