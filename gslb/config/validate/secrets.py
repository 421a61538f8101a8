"""Reports invisible characters in the secrets that may be any text, such as a byte order mark.

They aren't removed: a running cluster may depend on a key that has one.
"""

import unicodedata
from collections.abc import Iterable

from gslb.config.files.invisible import describe
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.plugins import KeyPath

_SAVE = "save it without that character, as UTF-8"
_ROTATE = f"{_SAVE}. That makes it another key, so in a running cluster, rotate it"


def check_secrets(document: Document, cluster: ClusterFile) -> None:
    """Report each secret of the type `ExactSecret` or `Keys` that has such a character."""
    secrets = cluster.secrets
    _check(document, ("secrets", "cluster"), secrets.cluster, _ROTATE)
    _check(document, ("secrets", "cookie"), secrets.cookie, _ROTATE)
    _check(document, ("secrets", "dns_cookie"), [secrets.dns_cookie], f"{_SAVE}, on all edges")
    for name, receiver in cluster.alerts.receivers.items():
        path = ("alerts", "receivers", name)
        _check(document, (*path, "pagerduty"), [receiver.pagerduty], _SAVE)
        if receiver.email is not None:
            _check(document, (*path, "email", "password"), [receiver.email.password], _SAVE)


def _check(document: Document, path: KeyPath, values: Iterable[str | None], remedy: str) -> None:
    for character in "".join(filter(None, values)):
        if character == "\0" or unicodedata.category(character) == "Cf":
            message = f"the invisible character {describe(character)} is part of this secret"
            document.tolerate(path, message, remedy)
            return
