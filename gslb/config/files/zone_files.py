"""Reads the master file of a zone, and the files that it includes."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from gslb.config.files.texts import ConfigTexts

BYTES_MAX = 16 << 20  # of one file
FILES_MAX = 1000
_INCLUDED = re.compile(rb'^[ \t]*\$INCLUDE[ \t]++"?([^\s"]++)', re.IGNORECASE | re.MULTILINE)


class ZoneFiles:
    """Reads each file of a zone once.

    Included files must be below the directory of the master file or that of the configuration.
    """

    def __init__(self, texts: ConfigTexts, main: Path) -> None:
        self._texts = texts
        self._main = main
        self._allowed_folders = (_normalized(main.parent), _normalized(texts.directory))
        self._contents_by_path: dict[Path, bytes] = {}

    def main(self) -> bytes:
        """Return the content of the master file, or raise `ValueError` with a message for users."""
        return self._read_file(self._main)

    def include(self, name: str) -> tuple[str, bytes]:
        """Return the path and the content of an included file, or raise `ValueError`."""
        path = self._resolve_include(name)
        return str(path), self._read_file(path)

    def contents(self) -> Iterator[bytes]:
        """Yield the contents of all files that the zone may consist of."""
        contents = {self._main: self.main()}
        pending = [self._main]
        while pending:
            for name in _INCLUDED.findall(contents[pending.pop()]):
                try:
                    path = self._resolve_include(name.decode("latin-1"))
                    if path not in contents and len(contents) < FILES_MAX:
                        contents[path] = self._read_file(path)
                        pending.append(path)
                except ValueError:  # the master file reader will report it
                    continue
        yield from contents.values()

    def _resolve_include(self, name: str) -> Path:
        path = _normalized(self._main.parent / name)
        if not any(path.is_relative_to(folder) for folder in self._allowed_folders):
            raise ValueError(f"{name} is outside {self._main.parent}: copy it there")
        return path

    def _read_file(self, path: Path) -> bytes:
        if path not in self._contents_by_path:
            try:
                data = self._texts.read(path, BYTES_MAX)
            except OSError as error:
                raise ValueError(f"can't read {path}: {error.strerror}") from error
            if len(data) > BYTES_MAX:
                raise ValueError(f"{path} is longer than {BYTES_MAX >> 20} MiB")
            self._contents_by_path[path] = data
        return self._contents_by_path[path]


def _normalized(path: Path) -> Path:
    """Return an absolute path without ``..``, for comparison. Symbolic links are not followed."""
    return Path(os.path.normpath(path.absolute()))
