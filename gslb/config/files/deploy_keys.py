"""The deploy key (Ed25519), which signs the configurations that `gslb apply` sends.

The private key stays with the operator, in `deploy.key`. Each host lists the public keys that it
trusts in `deploy.pub` beside its gslb.yaml, one on each line. That file is never part of a bundle,
so a bundle can't change who may sign the next one.
"""

import base64
import os
import re
import secrets
from dataclasses import dataclass, field
from pathlib import Path

from gslb.errors import ConfigError, ConfigProblem, GslbError
lazy from gslb.store.signatures import load_private_key

PRIVATE_FILE = "deploy.key"
PUBLIC_FILE = "deploy.pub"
KEY_VARIABLE = "GSLB_DEPLOY_KEY_FILE"
PUBLIC_KEYS_MAX = 16
FILE_BYTES_MAX = 16_384
KEY_BYTES = 32
GENERATE = "`gslb generate keys --deploy` generates a key"
_PRIVATE_PREFIX = "gslb-deploy-key-"  # tells it from other secrets, also in a secret scanner
_PRIVATE_KEY = re.compile(rf"{_PRIVATE_PREFIX}([0-9a-f]{{64}})")
_PUBLIC_KEY = re.compile(r"[A-Za-z0-9+/]{43}=")


@dataclass(frozen=True, slots=True)
class DeployKey:
    """A private deploy key."""

    secret: bytes = field(repr=False)

    @classmethod
    def generate(cls) -> DeployKey:
        return cls(secrets.token_bytes(KEY_BYTES))

    @classmethod
    def read(cls, path: Path) -> DeployKey:
        """Read a private key from its file, or raise `GslbError`."""
        try:
            match = _PRIVATE_KEY.fullmatch(_read(path).strip())
        except OSError as error:
            raise GslbError(
                f"can't read the deploy key {path}: {error.strerror}; name its file in "
                f"{KEY_VARIABLE}, or see docs/howto/apply.md if it is lost"
            ) from None
        if match is None:
            raise GslbError(f"{path} is not a private deploy key in UTF-8; {GENERATE}")
        return cls(bytes.fromhex(match[1]))

    @property
    def private_text(self) -> str:
        """The content of `deploy.key`."""
        return f"{_PRIVATE_PREFIX}{self.secret.hex()}\n"

    @property
    def public_text(self) -> str:
        """The content of a `deploy.pub` with only this key."""
        return f"# The keys that may sign configurations: see docs/howto/apply.md\n{self.public}\n"

    @property
    def public(self) -> str:
        """The public key in Base64."""
        private = load_private_key(self.secret.hex())
        return base64.b64encode(private.public_key().public_bytes_raw()).decode()

    def sign(self, message: bytes) -> bytes:
        return load_private_key(self.secret.hex()).sign(message)

    def write(self, path: Path) -> None:
        """Write the private key to a new file that only its owner can read, or raise `OSError`."""
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
            file.write(self.private_text)


def has_public_keys(directory: Path) -> bool:
    """Return whether the nodes with this configuration directory accept bundles."""
    return os.path.lexists(directory / PUBLIC_FILE)


def read_public_keys(directory: Path) -> tuple[str, ...]:
    """Return the keys in the `deploy.pub` of a directory; none if there is no such file.

    Raises:
        ConfigError: The file can't be read, or has something other than keys and comments.
    """
    path = directory / PUBLIC_FILE
    if not has_public_keys(directory):
        return ()
    try:
        lines = _read(path).splitlines()
    except OSError as error:
        raise _error(
            path, 0, f"can't read the file: {error.strerror}", "make it readable"
        ) from None
    keys = []
    for number, line in enumerate(lines, 1):
        key = line.partition("#")[0].strip()
        if not key:
            continue
        if not _PUBLIC_KEY.fullmatch(key):  # don't show the line: it may be the private key
            raise _error(path, number, "this is not a public deploy key in UTF-8", GENERATE)
        keys.append(key)
    if len(keys) > PUBLIC_KEYS_MAX:
        raise _error(path, 0, f"there are more than {PUBLIC_KEYS_MAX} keys", "remove unused ones")
    return tuple(keys)


def still_listed(directory: Path, keys: tuple[str, ...]) -> tuple[str, ...]:
    """Return those of `keys` that `deploy.pub` has despite its errors; all if it can't be read."""
    try:
        lines = _read(directory / PUBLIC_FILE).splitlines()
    except OSError:
        return keys
    listed = {line.partition("#")[0].strip() for line in lines}
    return tuple(key for key in keys if key in listed)


def _read(path: Path) -> str:
    with path.open("rb") as file:
        return file.read(FILE_BYTES_MAX).decode("utf-8-sig", errors="replace")


def _error(path: Path, line: int, message: str, remedy: str) -> ConfigError:
    return ConfigError([ConfigProblem(str(path), line, "", message, remedy)])
