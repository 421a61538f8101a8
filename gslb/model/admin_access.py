"""Access control and TLS of the admin API: the section ``admin`` of gslb.yaml."""

import re
from dataclasses import dataclass, field
from typing import Annotated, Literal

from annotated_types import MaxLen
from pydantic import AfterValidator, Strict

from gslb.model.keys import Hint, doc, refusal
from gslb.model.listeners import ListenTls
from gslb.model.types import HostPattern, Name, Url

# The default admin addresses.
EDGE_ADMIN = "127.0.0.1:9470"
REGION_ADMIN = "127.0.0.1:9471"
OPERATORS_MAX = 256  # each request with a token is compared with all of them
SERVICES_MAX = 1_000  # of one operator

Scope = Literal["read", "operate", "domains"]
_FINGERPRINT = re.compile(r"sha256:[0-9a-f]{64}").fullmatch


def _fingerprint(text: str) -> str:
    if not _FINGERPRINT(text):  # don't show the value: it may be the token itself
        raise refusal(
            "this is not the SHA-256 of a token", "generate both with `gslb generate token NAME`"
        )
    return text


@dataclass(frozen=True, slots=True)
class Operator:
    """A person or a program with a token of its own."""

    token: Annotated[
        str,
        AfterValidator(_fingerprint),
        Hint("`sha256:` and 64 digits"),
        doc("the SHA-256 of the token; `gslb generate token NAME` generates both"),
    ]
    scope: Annotated[
        Scope,
        doc(
            "`operate` also permits changes, such as drain and reload; `domains` permits nothing but "
            "adding, listing and removing the domains of `services`"
        ),
    ] = "read"
    services: Annotated[
        tuple[HostPattern, ...],
        Strict(False),
        MaxLen(SERVICES_MAX),
        doc("with `scope: domains`: the services whose domains it manages"),
    ] = ()

    def __post_init__(self) -> None:
        """Raise `ValueError` unless the scope and the services fit together."""
        if self.scope == "domains" and not self.services:
            raise ValueError("this scope needs its services: add services: [app.example.com]")
        if self.services and self.scope != "domains":
            raise ValueError("this scope isn't limited to `services`: write scope: domains")


@dataclass(frozen=True, slots=True)
class AdminAccess:
    """Who may use the admin API of nodes.

    A reload applies these settings: a removed operator loses access with the next request. See
    docs/howto/admin.md.
    """

    operators: Annotated[
        dict[Name, Operator],
        MaxLen(OPERATORS_MAX),
        doc("who may use it, by name; with any, `/v1/` needs a token over TCP"),
    ] = field(default_factory=dict)
    metrics: Annotated[
        Literal["signed-in", "open"],
        doc("who may read `/metrics` from other hosts; `open`: everybody, with no token"),
    ] = "signed-in"
    url: Annotated[Url | None, doc("the URL of the dashboard, to which alerts link")] = None
    tls: Annotated[
        ListenTls | None, doc("HTTPS at the admin addresses of all nodes; without it HTTP")
    ] = None
