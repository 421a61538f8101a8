"""Finds the changes of a configuration after which no region would claim a name any more.

Such a name gets the wildcard's answer, and so regions that don't serve it. The comparison of answers
can't see this, because a Plan has no claims.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from gslb.common.text import counted
from gslb.control.dns.claims.admission import Admission, Admitted
from gslb.control.dns.claims.codec import ClusterClaims
from gslb.errors import ACCEPT_HINT, ConfigError, ConfigProblem

LISTED_MAX = 10  # names in one error


def refuse_lost_claims(
    old: Admission, new: Admission, clusters: Mapping[str, ClusterClaims], directory: Path
) -> None:
    """Raise ConfigError if a name would lose all its claims. `clusters` has those by region."""
    before = _admit(old, clusters)
    after = _admit(new, clusters)
    lost = sorted(old.merge(before).keys() - new.merge(after).keys())
    if not lost:
        return

    refusals = {claim.host: claim for admitted in after.values() for claim in admitted.refused}
    source = str(directory)
    problems = []
    for name in lost[:LISTED_MAX]:
        text = "no region would claim it any more"
        if claim := refusals.get(name):
            text += f": the namespace {claim.namespace} would be refused, since {claim.reason}"
        problems.append(ConfigProblem(source, 0, name, text))
    summary = f"{counted(len(lost), 'name')} would lose all claims"
    remedy = f"if this is intended, {ACCEPT_HINT}"
    raise ConfigError([*problems, ConfigProblem(source, 0, "", summary, remedy)])


def _admit(admission: Admission, clusters: Mapping[str, ClusterClaims]) -> dict[str, Admitted]:
    return {region: admission.admit(region, each.claims) for region, each in clusters.items()}
