"""Two hosts with little memory and one core go through their installation, an apply, a failover and an upgrade."""

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from gslb import __version__
from tests.lab.deployment.clients import Clients, summary
from tests.lab.deployment.deployment import DOMAIN, Deployment, log
from tests.lab.deployment.monitor import Monitor
from tests.lab.deployment.routine import AFTERMATH_S, Routine, commands
from tests.lab.deployment.scenario import FAILURES, SILENCE_MAX_S, Scenario
from tests.lab.deployment.sites import Site
from tests.lab.deployment.tutorial import Reader, Step, step_with
from tests.support.config.config_file import ConfigFile
from tests.support.hosts.systemd_hosts import SystemdHosts

REQUESTS_PER_S = 10  # from each site
IN_PLACE_MIN_BYTES = 640 << 20  # with less, an upgrade stops the region, as production.md says
SAMPLE_INTERVAL_S = 0.05
POLICIES = [{"geo": {"countries": {"BR": ["new-york"]}}}, "nearest"]


class SmallHosts(Routine):
    """Begins with empty hosts. A step fails if a request does, an edge is silent, or the kernel kills a process."""

    def __init__(self, deployment: Deployment, monitor: Monitor) -> None:
        super().__init__(deployment, monitor)
        assert isinstance(deployment.hosts, SystemdHosts)
        self._cgroups = deployment.hosts.memory_cgroups
        self._clients = Clients(deployment, dict.fromkeys(deployment.sites, REQUESTS_PER_S))
        self._scenario = Scenario(deployment, monitor)

    def steps(self) -> Iterator[tuple[str, Callable[[], str]]]:
        sites = self._deployment.sites
        yield "tutorial", partial(self._watch, self._set_up, sites)
        with self._clients.running():
            yield "apply", partial(self._watch, self._apply, sites)
            power_off = partial(self._scenario.check_power_off, sites[0], runs=1)
            yield "power-off", partial(self._watch, power_off, sites[1:])
            # The last one, because it needs the most memory.
            yield "upgrade", partial(self._watch, self.upgrade, sites)

    def _set_up(self) -> None:
        """Really installs gslb. The page cache of the mounted checkout wouldn't count for the hosts."""
        for host in self._hosts:
            self._copy_release(host)
            self._run(
                f"echo '__version__ = \"{__version__}\"' > release/gslb/__init__.py", host=host
            )
        with ThreadPoolExecutor() as pool:
            list(pool.map(self._install, self._hosts))
        Reader(self._deployment).set_up(self._monitor.webhook_url, self._deployment.sites)
        self._scenario.check_tutorial()

    def _apply(self) -> None:
        """The new service has other policies, so the edges build their GeoIP tables again."""
        regions = [site.name for site in self._deployment.sites]
        config = ConfigFile(self._deployment.cluster / "config/gslb.yaml")
        http = config.get(f"services/{DOMAIN}/http")
        config.add(
            f"services/api.{DOMAIN}", {"regions": regions, "steering": POLICIES, "http": http}
        )
        self._run(step_with("gslb apply").command)

    def _upgrade_hosts(self, hosts: Iterable[str]) -> None:
        for host in hosts:
            if self._cgroups[host].limit_bytes >= IN_PLACE_MIN_BYTES:
                super()._upgrade_hosts([host])
                continue
            [site] = (site for site in self._deployment.sites if site.edge == host)
            for command in commands("production.md", "Upgrading with little memory"):
                if "deploy/install" in command:
                    super()._upgrade_hosts([host])
                else:
                    self._run(Step(command).at(site).command)

    def _wait_until_quiet(self) -> None:
        """Each host has two nodes here."""
        self._scenario.check_tutorial()

    def _watch(self, step: Callable[[], object], sites: Sequence[Site]) -> str:
        """Runs a step, during which `sites` must keep serving."""
        started_s = time.monotonic()
        before = {host: cgroup.usage() for host, cgroup in self._cgroups.items()}
        failure = ""
        with self._peaks() as peak_bytes:
            try:
                step()
                time.sleep(AFTERMATH_S)
            except FAILURES as error:
                failure = f"; {error}"

        requests = self._clients.finished_since(started_s)
        log(summary(requests))
        failed = sum(bool(request.failure) for request in requests if request.site in sites)
        answers = self._monitor.answers_since(started_s)
        dns_gap_s = max(
            _longest_gap_s(answer.time_s for answer in answers if answer.edge == site)
            for site in sites
        )
        served = [request for request in requests if not request.failure]
        https_gap_s = max(
            _longest_gap_s(one.started_s + one.duration_s for one in served if one.site == site)
            for site in sites
        )
        after = {host: cgroup.usage() for host, cgroup in self._cgroups.items()}
        kills = sum(after[host].kills - before[host].kills for host in after)
        faults = sum(after[host].major_faults - before[host].major_faults for host in after)
        remark = (
            f"peak {' and '.join(str(peak >> 20) for peak in peak_bytes.values())} MiB, "
            f"then {' and '.join(str(usage.anonymous_bytes >> 20) for usage in after.values())} MiB, "
            f"{faults} major faults, {kills} processes killed, "
            f"longest gap {dns_gap_s:.1f} s in DNS and {https_gap_s:.1f} s in HTTPS, "
            f"{failed} of {sum(request.site in sites for request in requests)} requests failed{failure}"
        )
        assert not (failure or failed or kills or dns_gap_s > SILENCE_MAX_S), remark
        return remark

    @contextlib.contextmanager
    def _peaks(self) -> Iterator[dict[str, int]]:
        """The most anonymous memory of each host. The kernel's maximum includes the cache, which fills any limit."""
        peak_bytes = dict.fromkeys(self._cgroups, 0)
        done = threading.Event()

        def sample() -> None:
            while not done.wait(SAMPLE_INTERVAL_S):
                for host, cgroup in self._cgroups.items():
                    peak_bytes[host] = max(peak_bytes[host], cgroup.usage().anonymous_bytes)

        thread = threading.Thread(target=sample, daemon=True)
        thread.start()
        try:
            yield peak_bytes
        finally:
            done.set()
            thread.join()


def _longest_gap_s(times_s: Iterable[float]) -> float:
    """The longest time without an answer, from the first one until now."""
    gaps = itertools.pairwise([*sorted(times_s), time.monotonic()])
    return max((end_s - start_s for start_s, end_s in gaps), default=0.0)
