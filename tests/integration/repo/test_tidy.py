"""Rules for this repository that linters don't have: errors, tasks, imports, and a unit test for each core module."""

import ast
import re
import subprocess
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.support.repo.source_files import (
    MODULES,
    ROOT,
    Function,
    behaves,
    dotted,
    held_as_core,
    source,
)

# package -> the word for one in the docs; each file registers one name, which has a heading in the docs
PLUGINS = {
    "gslb/steering/policies": "policy",
    "gslb/balancer/algorithms": "algorithm",
    "gslb/health/checks": "check",
}

TESTS = sorted(path.relative_to(ROOT).as_posix() for path in (ROOT / "tests").rglob("*.py"))
PLUGIN_FILES = [
    m for m in MODULES if str(Path(m).parent) in PLUGINS and not m.endswith("__init__.py")
]

UNFINISHED = re.compile(r"\b(TODO|FIXME|XXX|HACK)\b|raise NotImplementedError")
ALL_ERRORS = {"Exception", "BaseException"}
# A forked child has nobody above it that could tell: it logs whatever ended it, and ends.
# Whatever an answer of Redis or a report in it does to the code that reads it, only this Redis is unavailable.
# Whatever a receiver of alerts does, only its own notification fails.
# gslb/common/tasks.py is what all others use.
MAY_CATCH_ALL = {
    "gslb/common/plugins.py": 1,  # the code of another package may raise anything
    "gslb/config/schema/plugins.py": 1,  # the same
    "gslb/control/alerts/notifications.py": 1,
    "gslb/node/supervisor/supervisor.py": 1,
    "gslb/store/redis_client.py": 1,
    # These pass the exception on to the `contained` of a request, which a hot path enters only then.
    "gslb/balancer/proxy/connection.py": 2,
    "gslb/balancer/proxy/servers/connector.py": 2,
    "gslb/balancer/proxy/proxy.py": 1,
    "gslb/balancer/proxy/tcp/forwarder.py": 1,
    "gslb/balancer/proxy/servers/upstream.py": 1,
    "gslb/edge/frontdoor/frontdoor.py": 1,
    "gslb/http/http2/multiplexer.py": 1,
    "gslb/http/listeners/http_server.py": 1,
}
TASK_STARTERS = ("create_task", "ensure_future", "TaskGroup", "Thread")
MAY_START_TASKS = {  # all others use gslb/common/tasks.py, which starts them again
    "gslb/control/status/api.py",  # requests await it
    "gslb/cli/reload.py",  # a command, and no node
    "gslb/health/probing/runner.py",  # a TaskGroup of single probes, inside such a task
    "gslb/control/dns/dnssec/keys.py",  # the same for the queries of each zone
    "gslb/control/certificates/acme/issuer.py",  # and for orders
    "gslb/control/failback/witnesses.py",  # and for the queries through witnesses
    "gslb/control/domains/store/component.py",  # and for the loops that copy and save domains
    "gslb/http/listeners/handshakes.py",  # one for each connection, like the next two
    "gslb/control/rollout/component.py",  # whoever asked for the reload awaits it
    "gslb/control/balancing/servers/component.py",  # the same for a change
    "gslb/balancer/proxy/servers/connector.py",
    "gslb/balancer/proxy/tcp/forwarder.py",
    "gslb/common/tasks.py",
}
UNEXPLAINED = re.compile(
    r"# noqa(?!: [A-Z]+\d+(, ?[A-Z]+\d+)* - \w)|# type: ignore(?!\[[\w, -]+\]  # \w)"
)
MACHINE_PATH = re.compile(r"(?<![\w./-])/(work|root|home/\w+|Users|opt/(wheels|pypi\S*))/")
REGISTRY_HOST = re.compile(r"\b(pypi|pythonhosted|npmjs|debian)\.(org|com|io)\b", re.IGNORECASE)


@cache
def tree(name: str) -> ast.Module:
    return ast.parse(source(name))


@pytest.fixture(scope="module", autouse=True)
def forget_trees() -> Iterator[None]:
    """Each full garbage collection of a later test would visit all their nodes."""
    yield
    tree.cache_clear()


def statements(top: ast.AST) -> list[ast.AST]:
    """Like `ast.walk`, without the expressions, which are most of the nodes."""
    nodes: list[ast.AST] = [top]
    for node in nodes:
        for block in ("body", "handlers", "cases", "orelse", "finalbody"):
            nodes += getattr(node, block, ())
    return nodes


def containing(pattern: str, names: list[str]) -> list[str]:
    """The files that are worth parsing for a rule: a search of the text is much quicker."""
    return [name for name in names if re.search(pattern, source(name))]


def public_classes(name: str) -> list[str]:
    body = tree(name).body
    return [
        node.name
        for node in body
        if isinstance(node, ast.ClassDef) and not node.name.startswith("_")
    ]


def functions(module: ast.Module) -> list[Function]:
    return [node for node in statements(module) if isinstance(node, Function)]


def found(pattern: re.Pattern[str], names: list[str]) -> list[str]:
    """`file:line: the line` for every match outside tests/integration/repo/, whose patterns would match themselves."""
    return [
        f"{name}:{number}: {line.strip()}"
        for name in names
        if not name.startswith("tests/integration/repo/") and pattern.search(source(name))
        for number, line in enumerate(source(name).splitlines(), 1)
        if pattern.search(line)
    ]


def tracked_text() -> list[str]:
    listed = subprocess.run(
        ["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if listed.returncode != 0:
        pytest.skip("not a git checkout")
    names = [name for name in listed.stdout.split("\0") if name and (ROOT / name).is_file()]
    return [name for name in names if b"\0" not in (ROOT / name).read_bytes()[:8192]]


# Code


def test_a_module_says_what_it_is_for() -> None:
    assert [name for name in MODULES if not ast.get_docstring(tree(name))] == []


def test_nothing_is_unfinished() -> None:
    assert found(UNFINISHED, MODULES + TESTS) == []


def catches_all(node: ast.AST) -> bool:
    """`except Exception`, a bare `except`, or `suppress(Exception)`; not a clean-up that raises on."""
    match node:
        case ast.ExceptHandler(type=kind, body=[*_, last]):
            broad = kind is None or any(
                isinstance(child, ast.Name) and child.id in ALL_ERRORS for child in ast.walk(kind)
            )
            return broad and not (isinstance(last, ast.Raise) and last.exc is None)
        case ast.Call(func=ast.Name("suppress") | ast.Attribute(attr="suppress"), args=kinds):
            return any(isinstance(child, ast.Name) and child.id in ALL_ERRORS for child in kinds)
    return False


def test_nothing_catches_everything() -> None:
    names = containing(r"except\s*:|Exception", MODULES)
    counts = {name: sum(map(catches_all, ast.walk(tree(name)))) for name in names}
    assert {name: count for name, count in counts.items() if count} == MAY_CATCH_ALL


@pytest.mark.parametrize(
    ("code", "caught"),
    [
        ("try: f()\nexcept Exception as error: log(error)", True),
        ("try: f()\nexcept (OSError, Exception): pass", True),
        ("try: f()\nexcept: pass", True),
        ("with contextlib.suppress(Exception): f()", True),
        ("try: f()\nexcept BaseException:\n    undo()\n    raise", False),
        ("try: f()\nexcept OSError: pass", False),
    ],
)
def test_catching_everything_is_recognised(code: str, caught: bool) -> None:
    assert any(catches_all(node) for node in ast.walk(ast.parse(code))) is caught


def starts_task(node: ast.AST) -> bool:
    return isinstance(node, ast.Attribute) and node.attr in TASK_STARTERS


def test_tasks_are_started_where_they_are_started_again_if_they_fail() -> None:
    names = [
        name
        for name in containing("|".join(TASK_STARTERS), MODULES)
        if not name.startswith(("gslb/tools/demo/", "gslb/tools/drill/"))
    ]
    starting = {name for name in names if any(map(starts_task, ast.walk(tree(name))))}
    assert starting == MAY_START_TASKS


def repeats_late(function: Function) -> bool:
    """Whether a timer starts itself again only after its work: one exception would end it for good."""
    again = [
        node.lineno
        for node in ast.walk(function)
        if isinstance(node, ast.Call)
        and ast.unparse(node.func).endswith(("call_later", "call_at"))
        and any(ast.unparse(argument) == f"self.{function.name}" for argument in node.args)
    ]
    return bool(again) and again[0] > function.body[-1].lineno - 1 and len(function.body) > 2


def test_sockets_are_watched_in_one_place() -> None:
    """After an error on a socket, uvloop drops the callbacks of `add_reader` and `add_writer`."""
    watchers = [m for m in MODULES if re.search(r"\.add_(reader|writer)\b", (ROOT / m).read_text())]
    assert watchers == ["gslb/common/socket_watch.py"]


def test_a_timer_that_repeats_itself_starts_again_before_its_work() -> None:
    timed = containing("call_(later|at)", MODULES)
    late = {
        f"{name}: {node.name}"
        for name in timed
        for node in functions(tree(name))
        if repeats_late(node)
    }
    assert late == {
        "gslb/balancer/proxy/regions/region_retry.py: _expire",  # it either waits again, or ends
        "gslb/balancer/proxy/reports/sessions.py: _test",  # all of its work comes after this
    }


def test_every_silenced_rule_says_which_and_why() -> None:
    assert found(UNEXPLAINED, MODULES + TESTS) == []


@pytest.mark.needs("git")
def test_tracked_files_name_no_machine_and_no_registry() -> None:
    names = tracked_text()
    assert found(MACHINE_PATH, names) == []
    assert found(REGISTRY_HOST, names) == []


@pytest.mark.parametrize(
    ("pattern", "bad", "good"),
    [
        (UNEXPLAINED, "x = 1  # noqa", "x = 1  # noqa: S101 - why"),
        (UNEXPLAINED, "x = 1  # noqa: S101", "x = 1  # noqa: S101, E501 - why"),
        (UNEXPLAINED, "x = 1  # type: ignore", "x = 1  # type: ignore[attr-defined]  # why"),
        (UNEXPLAINED, "x = 1  # type: ignore[misc]", "x = 1"),
        (MACHINE_PATH, 'open("/root/x")', "https://example.com/root/x"),
        (REGISTRY_HOST, "https://registry.npm" + "js.org/x", "the npm registry"),
    ],
)
def test_the_patterns_match_what_they_are_for(
    pattern: re.Pattern[str], bad: str, good: str
) -> None:
    assert pattern.search(bad)
    assert not pattern.search(good)


# Names


@pytest.mark.slow
def test_a_public_class_name_stands_for_one_thing() -> None:
    homes: dict[str, list[str]] = {}
    for name in MODULES:
        for class_name in public_classes(name):
            homes.setdefault(class_name, []).append(name)
    assert {class_name: names for class_name, names in homes.items() if len(names) > 1} == {}


# Modules


@pytest.mark.slow
def test_nobody_imports_what_another_module_keeps_to_itself() -> None:
    private = [
        f"{name}:{node.lineno}: {alias.name}"
        for name in MODULES
        for node in statements(tree(name))
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("gslb")
        for alias in node.names
        if any(
            part.startswith("_") and not part.startswith("__")
            for part in (*node.module.split("."), alias.name)
        )
    ]
    assert private == []


def core_modules() -> list[str]:
    """Those of them that hold behaviour."""
    return [name for name in held_as_core() if any(behaves(node) for node in functions(tree(name)))]


def test_a_core_module_has_a_unit_test_in_the_same_place() -> None:
    modules = core_modules()
    assert len(modules) > 100
    assert {name: reason for name in modules if (reason := lacks_unit_test(name))} == {}


def lacks_unit_test(name: str) -> str:
    """Why not; "" if gslb/a/b.py has tests/unit/a/test_b.py. Plug-ins may share one file: tests/unit/a/test_a.py."""
    path = Path(name)
    folder = Path("tests/unit") / path.parent.relative_to("gslb")
    wanted = [f"{folder}/test_{path.stem}.py"]
    if str(path.parent) in PLUGINS:
        wanted.append(f"{folder}/test_{path.parent.name}.py")
    existing = [file for file in wanted if (ROOT / file).exists()]
    if not existing:
        return f"no {wanted[0]}"
    module_name = dotted(name)
    package, _, module = module_name.rpartition(".")
    importing = re.compile(
        rf"(from|import) {re.escape(module_name)}\b|from {re.escape(package)} import .*\b{module}\b"
    )
    return (
        ""
        if any(importing.search(source(file)) for file in existing)
        else f"{existing} do not import {module_name}"
    )


def registered(name: str) -> list[str]:
    """The names that a file registers."""
    return [
        decorator.args[0].value
        for node in statements(tree(name))
        if isinstance(node, ast.ClassDef)
        for decorator in node.decorator_list
        if isinstance(decorator, ast.Call)
        and isinstance(decorator.func, ast.Attribute)
        and decorator.func.attr == "register"
        and isinstance(decorator.args[0], ast.Constant)
    ]


def headings() -> list[str]:
    files = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
    return [
        line
        for file in files
        if file.exists()
        for line in file.read_text().splitlines()
        if line.startswith("#")
    ]


def test_a_plug_in_is_one_file_with_one_name() -> None:
    assert {name: registered(name) for name in PLUGIN_FILES} == {
        name: [Path(name).stem] for name in PLUGIN_FILES
    }


def test_a_plug_in_has_a_heading_in_the_docs() -> None:
    text = "".join(headings())
    assert [name for name in PLUGIN_FILES if f"`{Path(name).stem}`" not in text] == []


# Tests


@pytest.mark.slow
def test_unit_tests_do_not_sleep() -> None:
    """But for a moment in a loop that polls."""
    sleeping = [
        f"{name}:{node.lineno}"
        for name in containing("sleep", TESTS)
        if name.startswith(("tests/unit/", "tests/integration/contract/"))
        for node in outside_loops(tree(name))
        if isinstance(node, ast.Attribute)
        and node.attr == "sleep"
        and ast.unparse(node.value) == "time"
    ]
    assert sleeping == []


def outside_loops(node: ast.AST) -> Iterator[ast.AST]:
    for child in ast.iter_child_nodes(node):
        if not isinstance(child, ast.While | ast.For | ast.AsyncFor):
            yield child
            yield from outside_loops(child)


def test_the_tests_of_control_use_real_types() -> None:
    """A fake breaks whenever the code reads one more field. Start from the fixture `new_node`."""
    folders = ("tests/unit/control/", "tests/integration/control/")
    tests = [name for name in TESTS if name.startswith(folders)]
    fakes = re.compile(r"SimpleNamespace|unittest.*\bmock\b")
    assert tests
    assert [name for name in tests if fakes.search(source(name))] == []


TEST_IMPORT = re.compile(r"\b(from|import) (tests\b|\.)[\w., ]*\b(test_\w+|conftest)\b")


def imports_test_module(node: ast.AST) -> bool:
    """Whether it imports a test module or a conftest.py, or is a script in a string that does."""
    match node:
        case ast.Import() | ast.ImportFrom():
            return bool(TEST_IMPORT.search(ast.unparse(node)))
        case ast.Constant(value=str(text)):
            return bool(TEST_IMPORT.search(text))
    return False


@pytest.mark.slow
def test_no_module_imports_a_test_module() -> None:
    """Shared helpers belong in tests/support/, and shared fixtures in the nearest conftest.py."""
    imports = [
        f"{name}:{node.lineno}"
        for name in containing("test_(?<!def test_)|conftest", TESTS)
        for node in ast.walk(tree(name))
        if imports_test_module(node)
    ]
    assert imports == []


@pytest.mark.parametrize(
    "template",
    [
        "from tests.e2e.{} import Load",
        "from tests.e2e import (\n    other,\n    {},\n)",
        "from .{} import Load",
        "def late():\n    import tests.e2e.{} as module",
        "SCRIPT = 'import sys; from tests.e2e.{} import Load'",
    ],
)
def test_an_import_of_a_test_module_is_recognised(template: str) -> None:
    def is_recognised(module: str) -> bool:
        return any(map(imports_test_module, ast.walk(ast.parse(template.format(module)))))

    assert is_recognised("test_workers")
    assert is_recognised("conftest")
    assert not is_recognised("latest_load")


def test_every_test_can_fail() -> None:
    """It asserts, expects an exception, or calls something that does, here or named for it elsewhere."""
    idle = []
    for name in containing("def test_", TESTS):
        module = ast.parse(source(name))  # all these trees would take much memory
        helpers = {node.name: node for node in functions(module)}
        tests = [node for node in helpers.values() if node.name.startswith("test_")]
        idle += [
            f"{name}:{node.lineno}: {node.name}" for node in tests if not judges(node, helpers)
        ]
    assert idle == []


JUDGING = re.compile(r"_?(assert|check|expect|until|shows|stays|wait|timeout|raises|warns|fail)")


def judges(node: Function, helpers: dict[str, Function]) -> bool:
    if any(isinstance(child, ast.Assert) for child in statements(node)):
        return True
    used = {
        child.id if isinstance(child, ast.Name) else child.attr
        for child in ast.walk(node)
        if isinstance(child, NAMES)
    }
    if any(map(JUDGING.match, used)) or any(map(checks, ast.walk(node))):
        return True
    others = {name: helper for name, helper in helpers.items() if helper is not node}
    return any(judges(others[name], others) for name in used & others.keys())


def checks(node: ast.AST) -> bool:
    """`check=True`: a program that fails raises. `suppress(X)` and `except X`: nothing but X may come out."""
    if isinstance(node, ast.Name | ast.Attribute):
        return ast.unparse(node).endswith("suppress")
    checked = (
        isinstance(node, ast.keyword) and node.arg == "check" and ast.unparse(node.value) == "True"
    )
    return checked or isinstance(node, ast.ExceptHandler)


NAMES = ast.Name | ast.Attribute
