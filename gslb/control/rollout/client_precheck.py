"""Checks what a new configuration would change for clients, before it is applied."""

from __future__ import annotations

from pathlib import Path

from gslb.config.compile.plan import compile_plan
from gslb.config.schema.config import Config
from gslb.control.certificates.changes import refuse_lost_certificates
from gslb.control.claims.admission import Admission
from gslb.control.claims.changes import refuse_lost_claims
from gslb.control.claims.component import saved_claims
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import refuse_large_changes
from gslb.store.directory import StateDirectory


async def check_clients(plans: Plans, config: Config, directory: Path) -> None:
    """Compare `config` with the current Plan, in a thread.

    Raises:
        ConfigError: It changes too much for clients, or takes the certificate or the claims from
            one of their hosts. An operator must confirm it.
    """
    recent = plans.recent.sample()

    def compare() -> None:
        refuse_large_changes(plans.plan, config, directory, recent)
        draft = plans.compile_draft(config)
        refuse_lost_certificates(plans.plan, draft, directory)
        old = Admission(plans.plan, plans.config.services)
        new = Admission(draft, config.services)
        refuse_lost_claims(old, new, saved_claims(plans.state_directory), directory)

    await plans.in_thread(compare)


def check_claims_at_start(old: Config, new: Config, directory: Path, state: StateDirectory) -> None:
    """Raise ConfigError if a name would lose all its claims, for a node that has no Plan yet."""
    if not any(service.source for service in old.services.values()):
        return
    before, after = (
        Admission(compile_plan(config, generation=0, region=None, geo=None), config.services)
        for config in (old, new)
    )
    refuse_lost_claims(before, after, saved_claims(state), directory)
