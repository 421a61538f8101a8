"""The schema of listeners and request logs."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated

from annotated_types import MaxLen
from pydantic import AfterValidator

from gslb.balancer.routing.rewrite import UNTOUCHABLE_REQUEST
from gslb.edge.dns.query_lines import QueryLines
from gslb.http.access_lines import AccessLines
from gslb.model import Listener, RequestLogRule
from gslb.model.keys import Hint, ShortForm, doc, fitting, refusal
from gslb.model.types import Network, Percentage

LISTENS_MAX = 64
PROXIES_MAX = 1000


Listeners = Annotated[
    tuple[Annotated[Listener, ShortForm(lambda address: {"address": address})], ...],
    MaxLen(LISTENS_MAX),
]


def _formatted_by(lines: Callable[[str], object]) -> Callable[[str], str]:
    """Create a validator that accepts the log formats that ``lines`` can compile."""

    def validate(text: str) -> str:
        try:
            lines(text)
        except ValueError as error:
            raise refusal(
                "this is not a format of this log", f"write json, or a template: {error}"
            ) from None
        return text

    return validate


@dataclass(frozen=True, slots=True)
class AccessLog(RequestLogRule):
    """A log with a line for each HTTP request: see docs/reference/logs.md."""

    format: Annotated[
        str,
        AfterValidator(_formatted_by(AccessLines)),
        Hint("`json`, `json_extended` or template"),
        doc(
            "`json_extended` adds User-Agent and Referer; a template is like `{client} {method} "
            "{target} {status} {header:traceparent}`"
        ),
    ] = "json"
    sample: Annotated[
        Percentage,
        doc("the share of the requests that are logged; errors of gslb itself always are"),
    ] = 1.0


@dataclass(frozen=True, slots=True)
class QueryLog(RequestLogRule):
    """A log with a line for each DNS query of a sample: see docs/reference/logs.md."""

    format: Annotated[
        str,
        AfterValidator(_formatted_by(QueryLines)),
        Hint("`json` or template"),
        doc("a template is like `{client} {name} {type} {region}`"),
    ] = "json"
    sample: Annotated[Percentage, doc("the share of the queries that are logged")] = 0.01


# Shared by front door and balancer

_is_field_name = re.compile(r"(?!x-gslb-|client-cert)[a-z0-9-]{1,64}").fullmatch
_NO_ADDRESS = UNTOUCHABLE_REQUEST - {"forwarded", "x-forwarded-for", "x-real-ip"}


def _can_name_client(header: str) -> bool:
    return _is_field_name(header.lower()) is not None and header.lower() not in _NO_ADDRESS


TrustedProxies = Annotated[
    tuple[Network, ...],
    MaxLen(PROXIES_MAX),
    doc("proxies in front of this one, which give the client's address in `real_ip_header`"),
]
RealIpHeader = Annotated[
    str,
    Hint("field name"),
    fitting(
        _can_name_client,
        "can't name the client",
        "write a header such as X-Forwarded-For, Forwarded or CF-Connecting-IP",
    ),
    doc("the field that all `trusted_proxies` write; clients can forge any other one"),
]
OptionalAccessLog = Annotated[
    AccessLog | None, doc("a log of all requests: see docs/reference/logs.md")
]
