"""Finds the changes of a configuration after which no region would claim a name any more.

Such a name gets the wildcard's answer, and so regions that don't serve it. The comparison of answers
can't see this, because a Plan has no claims.
"""

from collections.abc import Iterator, Mapping

from gslb.control.dns.claims.admission import Admission, Admitted
from gslb.control.dns.claims.codec import ClusterClaims
from gslb.model.findings import ConfigFinding


def lost_claims(
    old: Admission, new: Admission, clusters: Mapping[str, ClusterClaims]
) -> Iterator[ConfigFinding]:
    """Find the names that would lose all their claims. `clusters` has those by region."""
    before = _admit(old, clusters)
    after = _admit(new, clusters)
    refusals = {claim.host: claim for admitted in after.values() for claim in admitted.refused}
    for name in sorted(old.merge(before).keys() - new.merge(after).keys()):
        text = f"{name}: no region would claim it any more"
        if claim := refusals.get(name):
            text += f": the namespace {claim.namespace} would be refused, since {claim.reason}"
        yield ConfigFinding.of("no-claim", name, text=text)


def _admit(admission: Admission, clusters: Mapping[str, ClusterClaims]) -> dict[str, Admitted]:
    return {region: admission.admit(region, each.claims) for region, each in clusters.items()}
