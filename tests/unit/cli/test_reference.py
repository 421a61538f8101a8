"""The reference of the commands is current and complete."""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from gslb.cli.main import MODULES, cli
from gslb.cli.reference import reference

PAGE = (Path(__file__).parents[3] / "docs/reference/commands.md").read_text()


@pytest.mark.parametrize("columns", ["40", "200"])
def test_the_page_is_current_in_any_terminal(columns, monkeypatch):
    monkeypatch.setenv("COLUMNS", columns)
    assert reference() + "\n" == PAGE, "run `make reference`"


def test_the_page_describes_every_command_and_option_of_the_help():
    sections = dict(section.split("`\n", 1) for section in PAGE.split("\n### `gslb ")[1:])
    assert sections.keys() > MODULES.keys()
    for command, section in sections.items():
        output = CliRunner().invoke(cli, f"{command} --help").output
        options, _, subcommands = output.split("\nOptions:")[1].partition("\nCommands:")
        described = re.findall(r"\n\| `(--[\w-]+).*` \| \w", section)
        assert described == re.findall(r"\n  (?!--help)(--[\w-]+)", options), command
        for subcommand in re.findall(r"\n  (\S+)", subcommands):
            assert f"{command} {subcommand}" in sections
