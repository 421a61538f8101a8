"""Reads the htpasswd files that routes name.

They are secrets, like the keys of certificates: only a region's own hosts need them, and their
contents are no part of a Config, a revision or a Plan.
"""

from pathlib import Path

from gslb.config.schema.config import Config
from gslb.model import BasicAuth
from gslb.model.passwords import PasswordFile, parse_users

FILE_BYTES_MAX = 4 << 20  # 50,000 users with bcrypt


def password_files(config: Config, region: str | None = None) -> set[str]:
    """Return the paths of the files that a region needs: none for "", and all for None."""
    return {
        auth.file
        for name, balancer in config.balancers.items()
        if region in {None, name}
        for route in balancer.routes
        if route.auth is not None and isinstance(auth := route.auth.rule(), BasicAuth)
    }


def read_password_file(path: str) -> PasswordFile:
    """Read and parse a file. Raises `ValueError`, with a message for users."""
    try:
        if Path(path).is_fifo():  # opening it would wait for a writer
            raise ValueError(f"{path} is not a regular file")
        with Path(path).open("rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ValueError(f"can't read {path}: {error.strerror}") from None
    if len(data) > FILE_BYTES_MAX:
        raise ValueError(f"{path} is larger than {FILE_BYTES_MAX >> 20} MiB")
    return parse_users(data)
