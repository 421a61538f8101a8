"""What `gslb check` says about a package of plug-ins. tests/e2e/test_plugins.py runs it in nodes."""

import json
import re
import shutil
import subprocess
import sys

import pytest
from click.testing import CliRunner

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.cli.main import cli
from gslb.config.compile.plan import compile_plan
from gslb.config.json_schema import json_schema
from gslb.config.load import load
from gslb.control.plans.prefix_tables import cache_key
from gslb.health.check import CHECKS
from gslb.steering.policy import POLICIES
from tests.support.clusters.small_sandbox import SmallSandbox
from tests.support.config.json_schema import schema_errors
from tests.support.repo import features
from tests.support.repo.plugin_package import GUIDE, build_wheel, edit, pip, use_plugins

pytestmark = pytest.mark.slow

ENTRY_POINTS = "shop-1.0.dist-info/entry_points.txt"
FIELD = "    prefix: str\n"


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("shop")
    pip("install", "--no-compile", "--target", folder / "site", build_wheel(folder))
    return folder / "site"


@pytest.fixture
def site(installed, tmp_path, monkeypatch):
    """A copy of the installed package, which this process forgets after the test."""
    monkeypatch.syspath_prepend(shutil.copytree(installed, tmp_path / "site"))
    for registry in (ALGORITHMS, POLICIES, CHECKS):
        monkeypatch.setattr(registry, "_external", {})
        monkeypatch.setattr(registry, "versions", {})
    yield tmp_path / "site"
    for name in [name for name in sys.modules if name.partition(".")[0] == "shop"]:
        del sys.modules[name]


@pytest.fixture
def box(tmp_path):
    return SmallSandbox(tmp_path)


def check(box, exit_code):
    result = CliRunner().invoke(cli, ["check", "--config", str(box.config)], catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def test_the_guide_is_valid_and_leaves_the_schema_as_it_is(site, box):
    assert features.example("Your own algorithm") in GUIDE
    use_plugins(box)
    check(box, 0)
    assert "shop.first" not in str(json_schema("region"))
    assert [error for file in box.config.glob("*.yaml") for error in schema_errors(file)] == []


@pytest.mark.parametrize(
    ("entry", "old", "new", "reason"),
    [
        ("first", "from gslb.model", "from absent", "No module named 'absent'"),
        ("first", "@dataclass", "raise SystemExit(0)\n@dataclass", "SystemExit: 0"),
        ("first", "class FirstPicker", "First = 1\nclass FirstPicker", "a frozen dataclass"),
        ("first", "frozen=True", "", "a frozen dataclass"),
        ("first", "(Algorithm)", "", "must inherit from"),
        ("first", "shop.first", "round_robin", "must have `name = 'shop.first'`"),
        ("first", "def build", "def make", "First doesn't define Algorithm.build"),
        ("first", "def ended", "def done", "FirstPicker doesn't define Picker.ended"),
        ("prefer", "def apply", "def rank", "Policy.apply"),
        ("prefer", "(Policy)", "", "Policy.classify"),
        ("prefer", "prefix: str", "prefix: 'Undefined'", "is not defined"),
        ("prefer", FIELD, f"{FIELD}    def __post_init__(self): 1 / 0", "ZeroDivisionError"),
        ("prefer", FIELD, f"{FIELD}    order: object = lambda: 0", "pickle"),
        (
            "small_page",
            "    def request",
            "    extra: tuple = ([],)\n    def request",
            "unhashable",
        ),
        ("small_page", "def evaluate", "def judge", "Check.evaluate"),
        ("small_page", "def evaluate", "async def evaluate", "must not be async"),
        ("small_page", "    path:", "    timeout: int = 1\n    path:", "name of a built-in key"),
        ("small_page", "return ProbeRequest", "return ", "must return a ProbeAction"),
        ("small_page", "ProbeRequest", "Exchange", "ExchangeCheck.is_complete"),
    ],
)
def test_a_broken_plugin_is_an_error_only_where_it_is_named(site, box, entry, old, new, reason):
    edit(site / f"shop/{entry}.py", old, new)
    check(box, 0)
    use_plugins(box)
    [error] = check(box, 2).splitlines()
    assert re.search(rf"'{entry}' in gslb\.\w+ of the package shop is broken.*\(install a", error)
    assert reason in error
    file, line, _ = error.split(":", 2)
    assert f"shop.{entry}" in (box.config / file).read_text().splitlines()[int(line) - 1]


def test_damaged_metadata_is_an_error_only_if_its_package_is_named(site, box):
    def check_in_a_new_process():
        command = [sys.executable, "-m", "gslb", "check", "--config", box.config]
        environment = {"PYTHONPATH": str(site)}
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    (site / ENTRY_POINTS).write_bytes(b"\xff")
    unused = check_in_a_new_process()
    assert unused.returncode == 0, unused.stderr
    use_plugins(box)
    assert "of the package shop is broken: UnicodeDecodeError" in check_in_a_new_process().stderr


def test_a_print_at_import_does_not_spoil_json(site, box):
    edit(site / "shop/first.py", "@dataclass", "print('loaded')\n@dataclass")
    use_plugins(box)
    result = CliRunner().invoke(cli, ["check", "--json", "--config", str(box.config)])
    assert "loaded" in result.stderr
    assert json.loads(result.stdout)


def test_equal_names_of_entry_points_do_not_clash(site, box):
    other = shutil.copytree(site / "shop-1.0.dist-info", site / "other-1.0.dist-info")
    (other / "entry_points.txt").write_text("[gslb.policy]\nprefer = a:A\nfailover = a:B\n")
    use_plugins(box)
    check(box, 0)
    assert POLICIES.get("failover").__module__.startswith("gslb.")


@pytest.mark.parametrize(
    ("policy", "error"),
    [
        ("shp.prefer", "needs the package shp"),
        ("shop.prefr", "no entry point 'prefr' in gslb.policy (it has: prefer)"),
        (".prefer", "unknown policy"),
        ({"shop.prefer": {"prefx": "us"}}, "did you mean 'prefix'?"),
        ({"shop.prefer": {"prefix": "us", "new": 1}}, "only after `gslb restart`"),
    ],
)
def test_a_typing_error_is_explained(site, box, policy, error):
    box.file("gslb.yaml").set("services/www.example.com/steering", [policy])
    assert error in check(box, 2)


def test_a_new_version_of_a_policy_gets_new_prefix_tables(site, box):
    def key_after_a_restart():
        POLICIES._external.clear()
        return cache_key(compile_plan(load(box.config, environment={})))

    use_plugins(box)
    before = key_after_a_restart()
    assert key_after_a_restart() == before
    edit(site / "shop-1.0.dist-info/METADATA", "Version: 1.0", "Version: 1.1")
    assert key_after_a_restart() != before
