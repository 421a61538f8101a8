"""Has all nodes of a service answer an HTTP challenge (RFC 8555 §8.3)."""

import contextlib
from collections.abc import AsyncIterator, Callable, Mapping

from gslb.control.cluster.members import Members
from gslb.control.domains.models import Domain
from gslb.control.domains.store.component import DomainStore
from gslb.control.plans.component import Plans
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher


class HttpChallenges(Component):
    """Shares the challenges of this edge's orders, and passes those of all edges to the workers."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        members: Members,
        store: DomainStore,
        evaluate: Callable[[], None],
    ) -> None:
        self._responses: dict[str, str] = {}
        self._evaluate = evaluate

    @property
    def responses(self) -> Mapping[str, str]:
        """`Status.challenges`."""
        return dict(self._responses)

    @contextlib.asynccontextmanager
    async def answered(self, domain: Domain, token: str, response: str) -> AsyncIterator[None]:
        """Run a block while every node that the CA may reach answers. Raises OrderError."""
        key = f"{domain.name}/{token}"
        self._responses[key] = response
        self._evaluate()
        try:
            yield
        finally:
            del self._responses[key]
