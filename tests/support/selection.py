"""A pytest plug-in that divides the tests between `make test` and `make test-all`.

A test with one of the EXTENDED_MARKS is left to `make test-all`; `make check` also runs it if it has the mark `rule`.
`.ci/run` leaves out the tests with the mark `long`, to stay within its hour.

A test that names no program in `needs` runs with a PATH that has only `.venv/bin` and BASIC_PROGRAMS. So a forgotten
mark makes the test fail on its author's machine, and not only for a user who lacks the program.
"""

import os
import shutil
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.needs import BASIC_PROGRAMS, FULL_PATH, PACKAGES, description, is_available

EXTENDED_MARKS = ("needs", "slow", "timed", "simulated")
_VENV_BIN = str(Path(sys.executable).parent)
_BASIC_PATH = pytest.StashKey[str]()
# a user property of a skipped test; xdist sends these to the process that prints the summary
_MISSING = "missing"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--basic",
        action="store_true",
        help=f"leave out the tests marked {', '.join(EXTENDED_MARKS)}",
    )
    parser.addoption(
        "--rules", action="store_true", help="with --basic, keep the tests marked rule"
    )
    parser.addoption("--no-long", action="store_true", help="leave out the tests marked long")
    parser.addoption(
        "--require-programs", action="store_true", help="a test whose program is missing fails"
    )


def pytest_configure(config: pytest.Config) -> None:
    """Makes a folder with links to the basic programs."""
    folder = Path(tempfile.mkdtemp(prefix="gslb-path-"))
    config.add_cleanup(lambda: shutil.rmtree(folder))
    folder.chmod(0o755)  # some tests become another user
    for program in BASIC_PROGRAMS:
        if found := shutil.which(program, path=FULL_PATH):
            (folder / program).symlink_to(Path(found).absolute())
    config.stash[_BASIC_PATH] = os.pathsep.join((_VENV_BIN, str(folder)))


@pytest.hookimpl(tryfirst=True)
def pytest_collection(session: pytest.Session) -> None:
    """No module finds a program at its import. Any earlier, and the workers of xdist would inherit this PATH."""
    os.environ["PATH"] = session.config.stash[_BASIC_PATH]


def needs_of(item: pytest.Item) -> set[str]:
    return {need for mark in item.iter_markers("needs") for need in mark.args}


@pytest.hookimpl(trylast=True)  # after -k and -m
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if config.option.no_long:
        config.hook.pytest_deselected(items=[item for item in items if _is_long(item)])
        items[:] = [item for item in items if not _is_long(item)]
    if config.option.basic:
        _leave_out_extended(config, items)
    for item in items:
        missing = sorted(need for need in needs_of(item) if not is_available(need))
        fails_in_setup = config.option.require_programs and PACKAGES.keys() & missing
        if missing and not fails_in_setup:
            item.user_properties.append((_MISSING, missing))
            item.add_marker(
                pytest.mark.skip(reason=f"needs {', '.join(map(description, missing))}")
            )


def is_extended(item: pytest.Item) -> bool:
    return any(item.get_closest_marker(name) for name in EXTENDED_MARKS)


def _is_long(item: pytest.Item) -> bool:
    return item.get_closest_marker("long") is not None


def _leave_out_extended(config: pytest.Config, items: list[pytest.Item]) -> None:
    basic, extended = [], []
    for item in items:
        is_kept = config.option.rules and item.get_closest_marker("rule")
        (extended if is_extended(item) and not is_kept else basic).append(item)
    items[:] = basic
    config.hook.pytest_deselected(items=extended)
    text = f"{len(extended)} more tests need other programs, root, IPv6 or more time: `make test-all` runs them, too."
    if not hasattr(config, "workerinput"):
        config.get_terminal_writer().line(f"\n{text}")
    elif config.workerinput["workerid"] == "gw0":
        Path(config.workerinput["announcement"]).write_text(text)


def _announcement_file(config: pytest.Config) -> Path:
    """With xdist only the workers collect, and they have no terminal."""
    return Path(config.stash[_BASIC_PATH].rpartition(os.pathsep)[2], ".announcement")


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node) -> None:
    node.workerinput["announcement"] = str(_announcement_file(node.config))


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_node_collection_finished(node) -> None:
    file = _announcement_file(node.config)  # it is missing if the collection has failed
    if node.config.option.basic and node.workerinput["workerid"] == "gw0" and file.exists():
        node.config.get_terminal_writer().line(f"\n{file.read_text()}")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Sets the PATH for the test and its fixtures."""
    uses_programs = PACKAGES.keys() & needs_of(item)
    os.environ["PATH"] = (
        os.pathsep.join((_VENV_BIN, FULL_PATH)) if uses_programs else item.config.stash[_BASIC_PATH]
    )
    return (yield)


@pytest.hookimpl(tryfirst=True)  # before the fixtures
def pytest_runtest_setup(item: pytest.Item) -> None:
    missing = sorted(need for need in needs_of(item) if need in PACKAGES and not is_available(need))
    if missing and item.config.option.require_programs:
        pytest.fail(f"not installed: {', '.join(missing)}", pytrace=False)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    skipped = Counter(
        need
        for report in terminalreporter.stats.get("skipped", ())
        for need in dict(getattr(report, "user_properties", ())).get(_MISSING, ())
    )
    if not skipped:
        return
    terminalreporter.section("skipped on this machine")
    for need, count in skipped.most_common():
        terminalreporter.line(f"{count:5} need {description(need)}")
    if packages := sorted({PACKAGES[need] for need in skipped if PACKAGES.get(need)}):
        terminalreporter.line(
            f"To install the programs on Debian: apt-get install {' '.join(packages)}"
        )
    if "traefik" in skipped:
        terminalreporter.line("`make test-all` installs Traefik if micromamba is installed.")
