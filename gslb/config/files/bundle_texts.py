"""Collects the texts for a bundle on the operator's host, and refuses what it must not contain."""

import re
from collections.abc import Iterator, Mapping
from pathlib import Path

from gslb.config.files.bundle import PACKED_BYTES_MAX
from gslb.config.files.texts import UNPACKED_BYTES_MAX, ConfigTexts
from gslb.errors import ConfigError, ConfigProblem

# The schema refuses all other inline secrets. A password with `$` is a variable in a command.
_PASSWORD_IN_URL = re.compile(
    rb"://[^\s/:@]*+:[^\s/@$][^\s/@]*+@|[?&](?:sentinel_)?password=[^\s$]"
)


def packed_for_bundle(texts: ConfigTexts) -> str:
    """Return the compressed texts that were read while a configuration was loaded.

    Raises:
        ConfigError: They have a password, are too large, or include a file outside their directory.
    """
    packed = texts.pack()
    # JSON may need six characters for a byte.
    size = sum(map(len, texts.contents.values()))
    problems = list(_problems(texts.directory, texts.contents))
    if len(packed.packed) > PACKED_BYTES_MAX or size > UNPACKED_BYTES_MAX // 6:
        message = (
            f"the configuration is too large for a bundle: the limits are "
            f"{UNPACKED_BYTES_MAX // 6 >> 20} MiB, and {PACKED_BYTES_MAX >> 20} MiB after compression"
        )
        remedy = "copy the files to the hosts, remove deploy.pub there, and use `gslb reload`"
        problems.append(ConfigProblem(str(texts.directory), 0, "", message, remedy))
    if problems:
        raise ConfigError(problems)
    return packed.packed


def _problems(directory: Path, contents: Mapping[str, bytes]) -> Iterator[ConfigProblem]:
    for name, content in contents.items():
        file = str(directory / name)
        if ".." in Path(name).parts:
            message = f"a bundle can't contain a file outside {directory}"
            yield ConfigProblem(file, 0, "", message, "move it there, and use a relative path")
        lines = content.splitlines() if name.endswith(".yaml") else ()
        for number, line in enumerate(lines, 1):
            if _PASSWORD_IN_URL.search(line):
                message = "this URL has a password, and a bundle must not contain secrets"
                remedy = "put the URL into a file on each host, and write {file: path} here"
                yield ConfigProblem(file, number, "", message, remedy)
