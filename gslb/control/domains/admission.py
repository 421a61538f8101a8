"""Decides which names a service may take as domains."""

from gslb.config.schema.config import Config
from gslb.model import Plan


class DomainAdmission:
    """The names that one configuration leaves to customers. It is the same on every node."""

    def __init__(self, config: Config, plan: Plan) -> None:
        self._config = config
        self._plan = plan

    def conflict(self, name: str, service: str) -> str | None:
        """Return why a service can't have a domain; None if it can.

        A stored domain with a conflict is neither served nor renewed, but kept for a rollback.
        """
        section = self._config.services.get(service)
        if section is None or not section.customer_domains:
            return f"{service} takes no domains"
        if other := self._plan.service_of(name):
            return f"{name} is a name of the service {other}"
        return None
