"""The completion scripts, in the real shells. The PATH of a shell has no gslb: completing must not start it."""

import os
import shutil
import subprocess

import pytest
from click.testing import CliRunner

from gslb.cli.main import cli

BASH = """
source "$1"
read -ra COMP_WORDS <<< "$2"
[[ $2 == *" " ]] && COMP_WORDS+=("")
COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
_gslb gslb "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
printf '%s\\n' "${COMPREPLY[@]}"
"""
# zsh completes only in a terminal. The inner shell writes each match to a file, and then ends.
ZSH = """
zmodload zsh/zpty
cat > .zshrc <<'END'
fpath=($PWD $fpath)
autoload -U compinit && compinit -u -C
compadd() {
    local -a found
    (( ${@[(I)-(O|A|D)]} )) || { builtin compadd -O found "$@"; print -l -- $found >> .matches }
    builtin compadd "$@"
}
complete-and-end() { zle complete-word; kill -KILL $$ }
zle -N complete-and-end
bindkey '^I' complete-and-end
PS1=ready
END
zpty shell "$3" -d -i
zpty -r shell output '*ready*'
zpty -w -n shell "$2"$'\\t'
zpty -r shell > /dev/null
cat .matches
"""
FISH = 'source $argv[1]; complete --do-complete "$argv[2]"'
CASES = {
    "gslb in": {"init", "install"},
    "gslb geo l": {"lookup"},
    "gslb init --he": {"--health-path", "--help"},
    "gslb geo lookup --j": {"--json"},
    "gslb delegation example.com --format ": {"zone", "route53", "terraform"},
    "gslb schema ": {"cluster", "region"},
    "gslb check --config my-": {"my-folder"},
    "gslb install my-": {"my-folder"},
    "gslb init --domain my-": set(),
}


@pytest.mark.parametrize(
    "shell",
    [
        "bash",
        pytest.param("zsh", marks=pytest.mark.needs("zsh")),
        pytest.param("fish", marks=pytest.mark.needs("fish")),
    ],
)
def test_commands_options_choices_and_folders_are_completed(shell, tmp_path):
    script = tmp_path / "_gslb"
    script.write_text(CliRunner().invoke(cli, ["completion", shell]).stdout)
    (tmp_path / "my-folder").mkdir()
    (tmp_path / "my-file").touch()
    program = shutil.which(shell)
    driver = {"bash": [BASH, shell], "zsh": [ZSH, shell], "fish": [FISH]}[shell]
    path = [one for one in os.get_exec_path() if not shutil.which("gslb", path=one)]

    def complete(line):
        (tmp_path / ".matches").write_text("")
        result = subprocess.run(
            [program, "-c", *driver, script, line, program],
            cwd=tmp_path,
            env={"HOME": str(tmp_path), "PATH": os.pathsep.join(path), "TERM": "xterm"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=True,
        )
        assert result.stderr == ""
        return {match.split()[0].rstrip("/") for match in result.stdout.splitlines() if match}

    assert {line: complete(line) for line in CASES} == CASES
