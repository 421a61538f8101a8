"""Reports the services with a standby that don't say when their clients return.

Only the operator knows whether a recovered primary has stale data. A default of `manual` would keep
the clients of a stateless service away, so nodes go on using `immediate`.
"""

from gslb.config.files.yaml_reader import Document
from gslb.config.schema.config import Config
from gslb.config.validate.zones import path_of
from gslb.steering.policies.failover import Failover


def check_failback(document: Document, config: Config) -> None:
    """Check the services of a configuration without other errors."""
    mirrors = config.mirrors  # clients write nothing to these
    for name, service in config.services.items():
        uses_failover = any(isinstance(policy, Failover) for policy in service.steering)
        sections = service, *(config.regions[region] for region in service.regions)
        is_decided = any("failback" in section.model_fields_set for section in sections)
        if uses_failover and len(set(service.regions) - mirrors) > 1 and not is_decided:
            document.tolerate(
                (*path_of(document, "services", name), "steering"),
                "with `failover`, clients would return to a recovered region at once, and two "
                "regions may serve at the same time",
                "add `failback: manual` to the service if that would corrupt your data, or else "
                "`failback: immediate` or `failback: after 10m`",
            )
