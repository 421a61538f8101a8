"""The interface of the components that make up the control process."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from gslb.admin.handlers import Operations
from gslb.config.schema.alerts import RulesSection
from gslb.model import Plan, Status
from gslb.model.problems import Problem


@dataclass(frozen=True, slots=True)
class NodeSnapshot:
    """The state of a node at the moment when its components look for problems.

    Attributes:
        plan: The current Plan.
        status: The last Status that was published.
        rules: The alert rules, with their thresholds.
        now: The time, on the monotonic clock.
        is_starting: Control has just started. It has no fresh evidence yet, and the regions of a
            new cluster may still be starting, too.
    """

    plan: Plan
    status: Status
    rules: RulesSection
    now: float
    is_starting: bool = False


class Component:
    """One component of control. A subclass overrides the methods that it needs.

    Control calls each method on all components, in the order of the list in node/components.py,
    and always in its event loop. An exception in one component doesn't affect the others.
    """

    async def prepare(self) -> None:
        """Fetch what the first Plan needs, within a time limit."""

    def configure(self, plan: Plan) -> None:
        """Apply a new Plan. The first call comes before `run`."""

    async def run(self) -> None:
        """Work in the background until it is cancelled. If it fails, it is restarted."""

    async def stop(self) -> None:
        """Release resources, after `run` was cancelled."""

    def waiting_for(self) -> str | None:
        """Return what a starting node still lacks for correct answers, or None. `/readyz` lists it."""
        return None

    # Among nodes

    def report(self) -> Mapping[str, object]:
        """Return the JSON of this component's shared values by name, about once a second.

        A value is sent if it differs from the last one, which therefore must never be modified.
        """
        return {}

    # For operators

    def find_problems(self, snapshot: NodeSnapshot) -> Iterable[Problem]:
        """Return what is wrong now, as far as this component can tell.

        It is called at least once a second, so it must be cheap and do no I/O. ProblemList merges
        the results of all nodes, and AlertManager turns them into alerts.
        """
        return ()

    def describe(self) -> object:
        """Return this component's fields of `/status` as a dataclass, or None if it has none.

        Every field needs a default, because not all nodes have all components. The return
        annotation describes the fields in the OpenAPI document.
        """
        return None

    def gauge(self, put: Callable[..., None]) -> None:
        """Set this component's metrics, by calling `put(metric, value, **labels)`."""

    def add_routes(self, api: Operations) -> None:
        """Add this component's endpoints to the admin API."""
