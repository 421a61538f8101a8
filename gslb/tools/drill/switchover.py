"""The steps of a planned switchover, for the services that a live drill must not move."""

import shlex
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from gslb.common.text import some_names
from gslb.config.schema.config import Config
from gslb.control.preflight.models import ServiceTakeover
from gslb.model import Plan
from gslb.steering.restrictions import follows_leader


@dataclass(frozen=True, slots=True)
class SwitchoverStep:
    """Something that the operator does, with its command if gslb has one."""

    text: str
    command: str | None = None


class Switchover:
    """Takes the active/passive ones of the `moving` services out of a region, and back.

    Attributes:
        led: The services that the region leads.
        manual: The others whose clients it has, and that have a manual failback.
    """

    def __init__(
        self, config: Config, plan: Plan, region: str, moving: Iterable[ServiceTakeover]
    ) -> None:
        self._region = region
        self.led: list[str] = []
        self.manual: list[str] = []
        for service in (plan.services[one.name] for one in moving if one.has_clients):
            if follows_leader(service.chain):
                self.led.append(service.name)
            elif service.is_active_passive:
                self.manual.append(service.name)
        regions = {one for name in self.led for one in plan.services[name].region_names}
        self._external = sorted(regions - config.balancers.keys())
        self._can_pause = not regions.isdisjoint(config.balancers)

    def steps(self) -> Iterator[SwitchoverStep]:
        region = self._region
        # The leader goes first, because a safety rule refuses an override of its region.
        if self.led:
            yield self._move_leader("to the standby")
        if self.manual:
            yield SwitchoverStep(
                f"Make the database of {some_names(self.manual)} read-only in {region}. "
                "Promote the standby's when it has caught up. Writes fail until the next step."
            )
            # A drain would leave the sticky sessions at the old primary.
            command = f"gslb override force down {region} --reason switchover"
            yield SwitchoverStep(f"Move all clients of {region}.", command)
        if self.led or self.manual:
            yield SwitchoverStep("Test the application, including a login and a write.")
        if self.manual:
            yield SwitchoverStep(
                "Make the standby's database read-only, copy the data back, and promote the "
                f"database in {region}."
            )
            yield SwitchoverStep(
                "Return the clients. Their writes fail at the read-only standby until their DNS "
                "answers expire, which takes the TTL or longer.",
                f"gslb undrain {region}",
            )
        if self.led:
            yield self._move_leader(f"back to {region}")

    def _move_leader(self, where: str) -> SwitchoverStep:
        text = f"Switch the database of {some_names(self.led)} {where}"
        if not self._can_pause:
            return SwitchoverStep(f"{text}.")
        without = (f"--without={name}" for name in self._external)
        command = shlex.join(("gslb", "pause", ",".join(self.led), *without, "--", "COMMAND"))
        return SwitchoverStep(f"{text}, with a COMMAND such as `patronictl switchover`.", command)
