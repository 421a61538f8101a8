"""Reports the services with a standby that don't say when their clients return.

Only the operator knows whether a recovered primary has stale data. A default of `manual` would keep
the clients of a stateless service away, so nodes go on using `immediate`.
"""

from collections.abc import Iterator, Sequence
from itertools import chain

from gslb.config.files.yaml_reader import Document
from gslb.config.schema.config import Config
from gslb.config.schema.services import ServiceSection
from gslb.config.validate.zones import path_of
from gslb.steering.policies.failover import Failover


def check_failback(document: Document, config: Config) -> None:
    """Check the services of a configuration without other errors."""
    mirrors = config.mirrors  # clients write nothing to these
    for name, service in config.services.items():
        regions = [one for one in service.regions if one not in mirrors]
        if len(regions) < 2 or "failback" in service.model_fields_set:
            continue
        for key, primary in _primaries(service, regions):
            if "failback" not in config.regions[primary].model_fields_set:
                document.tolerate(
                    (*path_of(document, "services", name), key),
                    f"with `failover`, clients would return to {primary} as soon as it has "
                    "recovered, and two regions may serve at the same time",
                    "add `failback: manual` to the service if that would corrupt your data, or "
                    "else `failback: immediate` or `failback: after 10m`",
                )
                break


def _primaries(service: ServiceSection, regions: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield for each `failover` of a service the key that has it, and its first of `regions`."""
    by_location = chain(*service.by_location.rule().values())
    for key, policies in ("steering", service.steering), ("by_location", by_location):
        for policy in policies:
            if isinstance(policy, Failover):
                yield key, next(one for one in (*policy.order, *regions) if one in regions)
