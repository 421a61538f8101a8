"""The source texts of a configuration: its YAML files, zone files and error pages.

They are kept after reading, so that a node can use them again when the files on disk have changed.
Secrets, certificates and databases are not included: they are always read from disk.
"""

import base64
import json
import os
import zlib
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path

MAIN_FILE = "gslb.yaml"
SERVICES = "services"  # the folder for the files of services
NAME_FOLDER = (
    "run this in the cluster's folder, or give the directory of gslb.yaml with --config or "
    "GSLB_CONFIG"
)
UNPACKED_BYTES_MAX = 256 << 20


def volume_version(directory: Path) -> str:
    """Return a text that changes with the files of a Kubernetes volume; "" for other directories."""
    try:
        return str((directory / "..data").readlink())
    except OSError:
        return ""


def settings_files(directory: Path) -> list[str]:
    """Return the relative paths of the YAML files in a directory and in its folder of services."""
    paths = (*directory.glob("*.yaml"), *directory.glob(f"{SERVICES}/*.yaml"))
    return [str(path.relative_to(directory)) for path in paths]


class ConfigTexts:
    """Reads the texts of one configuration directory, and remembers them.

    Args:
        directory: The configuration directory.
        kept: Saved texts by relative path, which are used instead of the files on disk.
    """

    def __init__(self, directory: Path, kept: Mapping[str, bytes] | None = None) -> None:
        self.directory = directory
        self._saved_texts = kept
        self._texts_read: dict[str, bytes] = {}

    def names(self) -> list[str]:
        """List the directory and its folder of services by relative path, or raise `OSError`."""
        if self._saved_texts is not None:
            saved = self._saved_texts
            return sorted(one for one in saved if "/" not in one or one.startswith(f"{SERVICES}/"))
        names = self._list("")
        if (self.directory / SERVICES).is_dir():
            try:
                names += self._list(SERVICES)
            except OSError:
                names.append(f"{SERVICES}/*.yaml")  # reading it fails, too, if anybody needs it
            # These aren't read either, and that is reported.
            nested = self.directory.glob(f"{SERVICES}/[!.]*/[!.]*.y*ml")
            names += (str(path.relative_to(self.directory)) for path in nested)
        return sorted(names)

    def _list(self, folder: str) -> list[str]:
        paths = (self.directory / folder).iterdir()
        return [str(Path(folder, path.name)) for path in paths if not path.name.startswith(".")]

    def read(self, path: Path, size_max: int) -> bytes:
        """Read up to ``size_max`` + 1 bytes of a file, or raise `OSError`."""
        name = os.path.relpath(path, self.directory)
        if self._saved_texts is not None:
            if name not in self._saved_texts:
                raise FileNotFoundError(2, "it was not part of this configuration", str(path))
            return self._saved_texts[name]
        with path.open("rb") as file:
            self._texts_read[name] = file.read(size_max + 1)
        return self._texts_read[name]

    @property
    def contents(self) -> Mapping[str, bytes]:
        """All texts that were read, by relative path."""
        return self._texts_read if self._saved_texts is None else self._saved_texts

    @property
    def is_saved(self) -> bool:
        """Whether these are saved texts, and not the files on disk."""
        return self._saved_texts is not None

    def yaml_version(self, size_max: int) -> str:
        """Return a hash of the YAML files, including misnamed ones, or raise `OSError`."""
        names = (name for name in self.names() if name.lower().endswith((".yaml", ".yml")))
        return _version({name: self.read(self.directory / name, size_max) for name in names})

    def pack(self) -> Revision:
        return Revision.of(self.contents)


@dataclass(frozen=True, slots=True)
class Revision:
    """One version of the configuration, as compressed texts.

    ``version`` is a hash of the texts, so it is equal on all nodes. It is "" if there are none.
    A bundle (bundle.py) also has its signed ``manifest``, and the version that is written there.
    """

    version: str = ""
    packed: str = ""
    manifest: str = ""

    @classmethod
    def of(cls, texts: Mapping[str, bytes]) -> Revision:
        data = json.dumps(
            {name: texts[name].decode(errors="surrogateescape") for name in sorted(texts)}
        ).encode()
        return cls(_version(texts), base64.b64encode(zlib.compress(data, 1)).decode())

    def unpack(self) -> dict[str, bytes]:
        """Return the texts by path, or raise `ValueError`."""
        unpacker = zlib.decompressobj()
        try:
            data = unpacker.decompress(base64.b64decode(self.packed), UNPACKED_BYTES_MAX)
        except zlib.error as error:
            raise ValueError(str(error)) from None
        return {
            name: text.encode(errors="surrogateescape") for name, text in json.loads(data).items()
        }


def _version(texts: Mapping[str, bytes]) -> str:
    digest = blake2b(digest_size=6)
    for name in sorted(texts):
        digest.update(
            b"%d %d %s" % (len(name), len(texts[name]), name.encode(errors="surrogateescape"))
        )
        digest.update(texts[name])
    return digest.hexdigest()
