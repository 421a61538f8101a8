"""Asks a sign-on server about a request that has no login. It should refuse."""

from dataclasses import dataclass
from http import HTTPStatus

from gslb.health.check import ProbeReply, Result
from gslb.health.checks.http import HttpCheck
from gslb.http.forwarding import SUBREQUEST_FIELDS
from gslb.http.request import Request
from gslb.http.variables import HeaderTemplate, RequestVariables
from gslb.model import ForwardAuth

# A documentation address (RFC 5737), which is in no network that may skip the login.
CLIENT = "203.0.113.7"
USER_AGENT = "gslb-sign-on-check"  # a sign-on service may admit that of health checks
ADMITTED = b"admitted"


@dataclass(frozen=True)  # without slots: see ProbeCommand
class AnonymousRequest(HttpCheck):
    """The subrequest of `auth.forward`, as a probe.

    It passes if the server gives a verdict. If that is to admit the request, its excerpt is ADMITTED.
    """

    def __post_init__(self) -> None:
        """Skip the limits of a configured check. All parts come from validated routes."""

    def evaluate(self, reply: ProbeReply) -> Result:
        excerpt = ADMITTED if reply.status < HTTPStatus.MULTIPLE_CHOICES else b""
        has_verdict = (
            reply.status < HTTPStatus.INTERNAL_SERVER_ERROR
            and reply.status != HTTPStatus.TOO_MANY_REQUESTS
        )
        return Result(has_verdict, f"status {reply.status}", excerpt)


def anonymous_fields(
    auth: ForwardAuth, region: str, method: str, scheme: str, host: str, target: str
) -> tuple[str, ...]:
    """Return the `headers` that describe such a request."""
    values = USER_AGENT, method, scheme, host, target, CLIENT, CLIENT
    fields = zip(("User-Agent", *SUBREQUEST_FIELDS), values, strict=True)
    lines = {name.lower(): f"{name}: {value}" for name, value in fields}
    request = Request(method.encode(), host, target.encode(), b"", CLIENT.encode())
    variables = RequestVariables(
        request, has_tls=scheme == "https", request_id=USER_AGENT.encode(), region=region
    )
    for name, template in auth.subrequest_headers:
        if value := HeaderTemplate(template).of(variables):
            lines[name.lower()] = f"{name}: {value.decode('latin-1')}"
    return tuple(lines.values())
