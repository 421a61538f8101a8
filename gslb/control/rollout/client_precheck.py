"""Checks what a new configuration would change for clients, before it is applied.

Some mistakes pass all health checks, such as a steering rule that sends most clients to another
continent, or a name that loses its route or its certificate. This module collects the findings of the
comparisons that look for them. server_precheck.py has the checks that need probes.
"""

import time
from collections.abc import Iterator

from gslb.config.compile.plan import compile_plan
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.requests.changes import request_changes, weaker_access
from gslb.config.schema.config import Config
from gslb.config.validate.child_zones import ds_error
from gslb.config.validate.route_certificates import certified_names, is_covered, uncertified_hosts
from gslb.control.certificates.changes import lost_certificates
from gslb.control.dns.claims.admission import Admission
from gslb.control.dns.claims.changes import lost_claims
from gslb.control.dns.claims.component import saved_claims
from gslb.control.domains.changes import StoredDomains
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import large_changes, with_saved_databases
from gslb.control.plans.recent_networks import saved_clients
from gslb.control.rollout.route_changes import lost_routes
from gslb.control.rollout.unused_routes import unused_routes
from gslb.edge.dns.aliases import unproven_aliases, unproven_services
from gslb.model import Plan
from gslb.model.findings import ConfigFinding
from gslb.runtime.context import NodeOptions
from gslb.store.directory import StateDirectory
lazy from gslb.control.domains.store.database import saved_domains


async def client_findings(plans: Plans, config: Config) -> list[ConfigFinding]:
    """Compare `config` with the current Plan in a thread, and return what needs a confirmation."""
    recent = plans.recent.sample()

    def compare() -> list[ConfigFinding]:
        draft = plans.compile_draft(config)
        old = Admission(plans.plan, plans.config.services)
        new = Admission(draft, config.services)
        return [
            *large_changes(plans.plan, config, recent),
            *lost_routes(plans.config, config),
            *unused_routes(plans.config, config),
            *_lost_certificates(plans, config, draft),
            *lost_claims(old, new, saved_claims(plans.state_directory)),
        ]

    return [*await rollback_findings(plans, config), *await plans.in_thread(compare)]


async def rollback_findings(plans: Plans, config: Config) -> list[ConfigFinding]:
    """Return what even a rollback must accept: clients that it admits, and domains that it drops.

    Domains are added between applies, so an earlier configuration may never have served them.
    """
    old = plans.config

    def compare() -> list[ConfigFinding]:
        domains = StoredDomains.under(old, plans.domain_services())
        changes = request_changes(*domains.as_aliases(old, config))
        return [*weaker_access(changes), *domains.findings(config)]

    return await plans.in_thread(compare)


def _lost_certificates(plans: Plans, config: Config, draft: Plan) -> Iterator[ConfigFinding]:
    """Find the hosts that lose a certificate file of this node, or any automatic certificate."""
    uncertified = uncertified_hosts(config, draft)
    own = uncertified.get(draft.balancer.region, set()) if draft.balancer else set()
    yield from lost_certificates(plans.plan, draft, own)
    for region, names in certified_names(plans.config, plans.plan).items():
        for host in sorted(uncertified.get(region, ())):
            if is_covered(host, names):
                text = (
                    f"{host}: keeps its route in {region}, but loses its automatic certificate, "
                    "because it is no service or alias"
                )
                yield ConfigFinding.of("no-certificate", host, text=text)


def needs_reload(old: Config, new: Config, node: NodeOptions, state: StateDirectory) -> bool:
    """Return whether a starting node must begin with `old`, and leave `new` to a reload.

    The node has no Plan yet, so this uses the GeoIP databases, the recent clients, the claims and the
    domains in its state directory. `weaker-access` doesn't count: a start can't ask, and
    whoever has edited the files and restarted the node expects it to use them.
    """
    before = compile_plan(old, generation=0, region=None, geo=None)
    after = compile_plan(new, generation=0, region=None, geo=None)
    recent = saved_clients(state).sample(int(time.time() * 1000))
    findings = large_changes(with_saved_databases(before, old, state), new, recent)
    findings += lost_routes(old, new)
    if any(service.source for service in old.services.values()):
        admissions = Admission(before, old.services), Admission(after, new.services)
        findings += lost_claims(*admissions, saved_claims(state))
    if old.takes_domains:
        findings += StoredDomains.under(old, saved_domains(state)).findings(new)
    if findings:
        return True  # the reload logs the reason

    if node.role != "edge":
        return False
    keys = KeyDirectory(new.secrets.dnssec)
    if any(ds_error(new, zone, keys.find(zone)) for zone in new.zones):
        return True

    # A reload waits until new host names resolve, but a start doesn't.
    return bool(unproven_aliases(before, after) or unproven_services(before, after))
