"""The results of ``gslb check``. With ``--json``, their fields are the keys of its output."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Self

from gslb.admin.responses import ConfigProblemDetail
from gslb.cli import render
from gslb.cli.layout import verbatim
from gslb.cli.terminal import escape
from gslb.config.validate.acme import PlannedCertificate
from gslb.errors import ConfigError, GslbError

NAMES_SHOWN = 10  # of each kind; --json has all


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckErrors:
    """The errors in an invalid configuration."""

    ok: bool = False
    problems: Sequence[ConfigProblemDetail]

    @classmethod
    def from_error(cls, error: GslbError) -> Self:
        if isinstance(error, ConfigError) and error.problems:
            return cls(problems=[*map(ConfigProblemDetail.from_problem, error.problems)])
        return cls(problems=[ConfigProblemDetail(message=str(error), text=str(error))])


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckSummary:
    """The contents of a valid configuration.

    Attributes:
        public_names: The aliases of services.
        region_names: The host names of regions that gslb's DNS serves.
        automatic_certificates: The names for which the edges order certificates.
        notes: Settings that are valid, but probably not intended.
        unchecked: What ``--without-secrets`` has skipped.
    """

    ok: bool = True
    problems: Sequence[ConfigProblemDetail] = ()
    folder: str
    cluster: str
    zones: Sequence[str]
    services: Sequence[str]
    public_names: Sequence[str]
    region_names: Sequence[str]
    regions: Sequence[str]
    automatic_certificates: Sequence[PlannedCertificate] = ()
    notes: Sequence[str]
    unchecked: Sequence[str]


def print_check_summary(summary: CheckSummary, notes: Sequence[str]) -> None:
    """Print the result for a valid configuration, with `notes` that are grouped by their text."""
    names = {"zones": summary.zones, "services": summary.services}
    if summary.public_names:
        names["public names"] = summary.public_names
    if summary.region_names:
        names["region names"] = summary.region_names
    names["regions"] = summary.regions
    contents = ", ".join(f"{kind}: {_listed(items)}" for kind, items in names.items())

    console = render.console
    folder = escape(summary.folder)
    cluster = escape(summary.cluster)
    console.print(f"{folder} is [green]valid[/]: cluster {cluster}; {escape(contents)}")
    _print_certificates(summary.automatic_certificates)
    for note in notes:
        console.print(f"note: {escape(note)}")
    if summary.unchecked:
        console.print(f"not checked: {', '.join(summary.unchecked)}")


def _listed(names: Sequence[str]) -> str:
    more = f" and {len(names) - NAMES_SHOWN:,} more" if len(names) > NAMES_SHOWN else ""
    return (", ".join(names[:NAMES_SHOWN]) or "none") + more


def _print_certificates(certificates: Sequence[PlannedCertificate]) -> None:
    """Print the names that get automatic certificates, and what stands in the way."""
    console = render.console
    if certificates:
        names = _listed([certificate.name for certificate in certificates])
        console.print(f"automatic certificates: {escape(names)}")
    for certificate in certificates:
        name = escape(certificate.name)
        for obstacle in certificate.obstacles:
            console.print(f"[yellow]warning[/]: no certificate for {name}: {escape(obstacle)}")
        if certificate.cname:
            console.print(
                f"note: the certificate for {name} needs this record at its DNS provider:"
            )
            verbatim(f"  {certificate.cname}")
