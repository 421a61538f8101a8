"""Translates Route 53 health checks.

Source: Amazon Route 53 Developer Guide, "How Amazon Route 53 determines whether a health check is
healthy" and "Values that you specify when you create or update health checks".
"""

import ipaddress
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Literal, TypedDict
from urllib.parse import urlsplit

from gslb.balancer.own_address import is_loopback
from gslb.common.patterns import wildcard_matcher
from gslb.errors import GslbError
from gslb.http.client_address import parse_address
from gslb.model.regions import is_private
from gslb.tools.migration.route53 import AwsHealthCheckConfig, RecordSet


class CheckKeys(TypedDict, total=False):
    """The keys of a `check` section in YAML that the import writes."""

    type: str
    url: str
    address: str
    path: str
    expect: str
    body: str
    command: list[str]
    timeout: str
    verify: bool
    invert: bool


# Route 53 always returns a record without a check. A real check could fail and move its clients.
ALWAYS_UP: CheckKeys = {"type": "exec", "command": ["/bin/true"]}
PORTS = {"http": 80, "https": 443}
# By check type. Route 53 allows 4 s for the connection, 2 s for the status and 2 s for the body.
TIMEOUTS_S = {"HTTP": 6, "HTTPS": 6, "HTTP_STR_MATCH": 8, "HTTPS_STR_MATCH": 8, "TCP": 10}
_THIS_NETWORK = ipaddress.ip_network("0.0.0.0/8")


@dataclass(frozen=True, slots=True)
class ImportedCheck:
    """A translated health check.

    `type` is "http", "tcp", or "exec" for a check with a constant result. `url` provides the
    scheme, the port and the host name in requests. The check connects to `address`, or to each
    target of the record if that is "".
    """

    type: Literal["http", "tcp", "exec"]
    url: str = ""
    address: str = ""
    path: str = "/"
    body: str = ""
    timeout_s: int = TIMEOUTS_S["HTTP"]
    verify: bool = False
    invert: bool = False

    def checks_only(self, targets: tuple[str, ...]) -> bool:
        """Return whether this equals a check of each of `targets`, and so needs no `address`."""
        return not self.address or (targets == (self.address,) and not self.invert)

    def options(self, targets: tuple[str, ...]) -> CheckKeys:
        """Return the `check` section for a region with these targets."""
        if self.type == "exec":
            return {**ALWAYS_UP, "invert": self.invert}
        options: CheckKeys = {"type": self.type, "url": self.url}
        if not self.checks_only(targets):
            options["address"] = self.address
        if self.type == "http":
            options |= {"path": self.path, "expect": "200-399"}
        if self.body:
            options["body"] = self.body
        options["timeout"] = f"{self.timeout_s}s"
        if self.url.startswith("https:") and not self.verify:
            options["verify"] = False
        if self.invert:
            options["invert"] = True
        return options


@dataclass(frozen=True, slots=True)
class UnknownCheck:
    """A health condition that can't be translated. It is an error if an answer depends on it."""

    problem: str


Condition = ImportedCheck | UnknownCheck


class HealthChecks:
    """The health checks of an AWS account, and the user's replacements for unsupported ones.

    Args:
        configs: The configuration of each check by ID; None if the checks weren't exported.
        replacements: The values of the option --check.

    Raises:
        GslbError: If a replacement is invalid.
    """

    def __init__(
        self, configs: Mapping[str, AwsHealthCheckConfig] | None, replacements: Iterable[str] = ()
    ) -> None:
        self._configs = configs
        self._replacements = [_parse_replacement(text) for text in replacements]

    def of_alias_target(self, record: RecordSet) -> Condition:
        """Translate EvaluateTargetHealth for an alias to a load balancer or other AWS resource."""
        problem = f"{record.title} depends on the health of {record.alias}, which only AWS knows"
        return self._replacement_for(record.alias, problem)

    def of_record(
        self, record: RecordSet, resolve: Callable[[str], str | None]
    ) -> Condition | None:
        """Translate the health check of a record.

        Args:
            record: The record set.
            resolve: Resolves a host name within the zone. Returns None if the result depends on a
                routing policy.

        Returns:
            The condition, or None if the record is always healthy.
        """
        if not record.check:
            return None
        subject = f"the health check of {record.title}"
        if self._configs is None:
            remedy = "add --health-checks FILE, with the output of `aws route53 list-health-checks`"
            return UnknownCheck(f"{subject} isn't in the export: {remedy}")
        config = self._configs.get(record.check)
        if config is None:
            return self._replacement_for(
                record.check, f"{subject} isn't in the list of health checks"
            )
        # A disabled check counts as healthy. If it is inverted, the record is out of service.
        if config.disabled:
            return ImportedCheck("exec", invert=True) if config.inverted else None
        kind = str(config.type)[:40]
        host = (config.fully_qualified_domain_name or "").lower().removesuffix(".")
        address = config.ip_address or resolve(host)
        if kind not in TIMEOUTS_S:
            return self._replacement_for(
                record.check, f"{subject} has the type {kind}, which gslb doesn't support"
            )
        if config.endpoint_type == "PRIVATE":
            return self._replacement_for(record.check, f"{subject} runs inside a VPC")
        if not address:
            return self._replacement_for(
                record.check, f"{subject} connects to {host!r}, which is not a single server"
            )
        return _endpoint_check(config, kind, host, address)

    def _replacement_for(self, key: str, problem: str) -> Condition:
        """Return the user's replacement for `key`, or else an unknown check with this problem."""
        for matches, check in self._replacements:
            if matches(key.lower()):
                return check
        return UnknownCheck(f"{problem}. Specify a check for it: --check {key}=https://HOST/PATH")


def _endpoint_check(
    config: AwsHealthCheckConfig, kind: str, host: str, address: str
) -> ImportedCheck:
    scheme = "https" if kind.startswith("HTTPS") else "http"
    return ImportedCheck(
        "tcp" if kind == "TCP" else "http",
        url_of(scheme, host or address, config.port),
        address,
        path="/" + (config.resource_path or "").removeprefix("/"),
        body=(config.search_string or "") if kind.endswith("_STR_MATCH") else "",
        timeout_s=TIMEOUTS_S[kind],
        invert=bool(config.inverted),
    )


def is_local(host: str) -> bool:
    """Return whether a host is the edge itself or in its network, like a cloud metadata service."""
    address = parse_address(host)
    if address is None:
        return is_loopback(host)
    is_own_host = address.is_loopback or address.is_unspecified or address in _THIS_NETWORK
    return is_own_host or address.is_link_local or is_private(str(address))


def url_of(scheme: str, host: str, port: int | None) -> str:
    """Build a URL without a path. The port is omitted if it is the scheme's default."""
    authority = f"[{host}]" if ":" in host else host
    if port in (None, PORTS[scheme]):
        return f"{scheme}://{authority}"
    return f"{scheme}://{authority}:{port}"


def _parse_replacement(text: str) -> tuple[Callable[[str], object], ImportedCheck]:
    """Parse a value of --check into a matcher for its key, and the check.

    Examples: `lb.example.net=https://www.example.com/healthz`, `ID=tcp://db.example.com:5432`.

    Raises:
        GslbError: If the value is invalid.
    """
    key, _, url = text.partition("=")
    remedy = "write TARGET=https://www.example.com/healthz, or TARGET=tcp://www.example.com:443"
    try:
        parts = urlsplit(url)
        matches = wildcard_matcher(key.lower().removesuffix("."))
        port = parts.port
    except ValueError as error:
        raise GslbError(f"--check {text!r}: {error}; {remedy}") from None
    if parts.hostname and parts.scheme == "tcp" and port:
        return matches, ImportedCheck("tcp", url_of("http", parts.hostname, port))
    if parts.hostname and parts.scheme in PORTS:
        path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        return matches, ImportedCheck(
            "http", url_of(parts.scheme, parts.hostname, port), path=path, verify=True
        )
    raise GslbError(f"--check {text!r}: {remedy}")
