"""What must work between continents. Each check starts and ends with a healthy cluster."""

import contextlib
import itertools
import random
import statistics
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from tests.lab.deployment.application import PAGE_PATH, PAGES_PER_S
from tests.lab.deployment.clients import Clients, Request, error_rate, lost_logins, summary
from tests.lab.deployment.deployment import DOMAIN, WAIT_S, Deployment, log
from tests.lab.deployment.monitor import Answer, Monitor
from tests.lab.deployment.sites import Site
from tests.lab.deployment.tutorial import step_with
from tests.support.clusters.sandbox import until
from tests.support.config.config_file import ConfigFile
from tests.support.hosts.network import ipv6_of

CURL = "curl -sSf -m 30"
STABLE_S = 3.0  # for which the answers must be right, since the workers change one by one
SILENCE_MAX_S = 5.0  # of an edge that is running
REQUEST_INTERVAL_S = 2.0
FAULT_DELAY_MAX_S = 2.0  # a multiple of the interval of probes
TIMED_REQUESTS = 30
REQUESTS_DURING_CUT = 4
SLOW_RESPONSE_S = 8.0
ERROR_PERCENT = 30.0
LOAD_BEFORE_S = 15.0
FAULT_UNDER_LOAD_S = 120.0  # DNS follows after a minute, so this includes what happens then
OUTAGE_S = 60.0
AFTER_OUTAGE_S = 150.0
REACTION_S = 20.0
REPORT_INTERVAL_S = 10.0
FAILED_SHARE_MAX = 0.1  # after REACTION_S. The aim is 3 %, but this machine may be busy
RETURNED_SHARE_MIN = 0.99
ANSWERED_SHARE_MIN = 0.9  # of the capacity of an overloaded region that has a limit
FAILURES = (AssertionError, ChildProcessError, subprocess.TimeoutExpired)  # of a check


@contextlib.contextmanager
def afterwards(repair: Callable[..., object], *args: object) -> Iterator[None]:
    """Ends a fault even if its check fails. Unlike `finally`, it doesn't delay Ctrl-C."""
    try:
        yield
    except FAILURES:
        repair(*args)
        raise
    repair(*args)


@dataclass(frozen=True, order=True)
class Failover:
    """A fault at one site, as the edge of one site sees it."""

    fault: str
    site: str
    round_trip_ms: int
    edge: str


class Scenario:
    """A check raises an exception, or returns a remark for the table."""

    def __init__(self, deployment: Deployment, monitor: Monitor) -> None:
        self._deployment = deployment
        self._monitor = monitor
        self._sites = deployment.sites
        self.last_wrong_answers_s = defaultdict[Failover, list[float]](list)

    def check_tutorial(self) -> str:
        delegation = step_with("gslb zone delegation")
        self._deployment.wait_for(delegation.command, delegation.shown)
        self._wait_until_healthy()
        return f"HTTPS in {len(self._sites)} regions"

    # The network

    def check_loss(self, percent: float, duration_s: float) -> str:
        self._wait_until_quiet()
        earlier = len(self._monitor.alerts)
        self._deployment.set_loss(percent)
        with afterwards(self._deployment.heal):
            remark = self._check_that_no_client_moves(duration_s)
        alerts = self._monitor.alerts[earlier:]
        assert not alerts, f"{len(alerts)} alerts, first: {alerts[0]}"
        return f"{remark}, no alert"

    def check_cut(self, one: Site, other: Site, duration_s: float) -> str:
        self._wait_until_quiet()
        started_s = time.monotonic()
        self._deployment.cut(one, other)
        with afterwards(self._deployment.heal):
            remark = self._check_that_no_client_moves(duration_s)
        self._wait_until_quiet()
        self._check_answers_since(started_s)  # the end of the cut must move no client either
        return remark

    def _check_that_no_client_moves(self, duration_s: float) -> str:
        started_s = time.monotonic()
        requests = 0
        errors = []
        while time.monotonic() < started_s + duration_s:
            for site in self._sites:
                requests += 1
                try:
                    self._request(site, served_by=site)
                except ChildProcessError as error:
                    log(str(error))
                    errors.append(error)
            time.sleep(REQUEST_INTERVAL_S)
        answers = self._check_answers_since(started_s)
        assert not errors, f"{len(errors)} of {requests} requests failed, first: {errors[0]}"
        return f"{answers} answers and {requests} requests unchanged"

    def _check_answers_since(self, started_s: float) -> int:
        """All edges have answered throughout, with the nearest region. Returns how often."""
        answers = self._monitor.answers_since(started_s)
        moved = [answer for answer in answers if not answer.is_nearest]
        assert not moved, f"{len(moved)} of {len(answers)} answers changed, first: {moved[0]}"
        for site in self._sites:
            times_s = [answer.time_s for answer in answers if answer.edge == site]
            gaps = itertools.pairwise([started_s, *times_s, time.monotonic()])
            silence_s = max(end - start for start, end in gaps)
            assert silence_s < SILENCE_MAX_S, f"{site.edge} was silent for {silence_s:.0f} s"
        return len(answers)

    # Two hosts. Each still reaches its own region, whatever its router drops.

    def check_firewall(self, site: Site) -> str:
        self._prepare_failover(site)
        with afterwards(self._deployment.heal):
            self._fail_over("firewall", site, lambda: self._deployment.block(site, "https"))
        self._wait_until_healthy()
        return "its clients move and return"

    def check_all_firewalls(self) -> str:
        self._wait_until_quiet()
        started_s = time.monotonic()
        earlier = len(self._monitor.alerts)
        for site in self._sites:
            self._deployment.block(site, "https")
        with afterwards(self._deployment.heal):
            until(lambda: ("mass_failure", "hosts") in self._monitor.firing(), WAIT_S, "a page")
            page_s = time.monotonic() - started_s
        self._wait_until_quiet()
        answers = self._check_answers_since(started_s)
        pages = {alert.rule for alert in self._monitor.alerts[earlier:] if alert.level == "page"}
        assert pages == {"mass_failure"}, f"the pages are {pages}"
        return f"{answers} answers unchanged, and a page after {page_s:.0f} s"

    def check_broken_ipv6(self, site: Site) -> str:
        [other] = (one for one in self._sites if one != site)
        address = ipv6_of(site.region_address)
        self._wait_until_quiet()
        started_s = time.monotonic()
        self._deployment.block(site, "ipv6")
        with afterwards(self._deployment.heal):
            self._wait_for_answers(
                lambda answer: answer.record_type == "A" or answer.regions == {other.name},
                f"send IPv6 clients to {other.name}",
            )
            self._deployment.wait_for(
                f"{CURL} -6 https://{DOMAIN}", [other.city], host=other.client
            )
            self._request(site, served_by=site, options="-4")
            self._deployment.wait_for("gslb status", [f"{address} of region {site.name} is down"])
        self._wait_until_healthy()
        answers = self._monitor.answers_since(started_s)
        moved = [one for one in answers if one.record_type == "A" and not one.is_nearest]
        assert not moved, f"{len(moved)} A answers changed, first: {moved[0]}"
        return f"only AAAA answers move, and the status names {address}"

    # Failures of a site

    def check_power_off(self, site: Site, runs: int) -> str:
        service = f"without-{site.name}.{DOMAIN}"
        for run in range(1, runs + 1):
            self._prepare_failover(site)
            with afterwards(self._deployment.power_on, site):
                self._fail_over("power-off", site, lambda: self._deployment.power_off(site))
                if run == runs:
                    remark = self._operate_without(site, service)
            log(f"{site.city} is on again")
        self._wait_until_healthy()
        # The site has missed the new service and its certificate.
        self._wait_for_service(service, site)
        return remark

    def check_killed_balancer(self, site: Site, runs: int) -> str:
        kill = step_with("systemctl kill").at(site)
        start = step_with("systemctl start").at(site)
        for _ in range(runs):
            self._prepare_failover(site)
            with afterwards(self._deployment.run, start.command):
                self._fail_over("killed balancer", site, lambda: self._deployment.run(kill.command))
        self._wait_until_healthy()
        return "its clients move and return"

    def _prepare_failover(self, site: Site) -> None:
        self._wait_until_healthy()
        # Nodes that still saw the last failure would make this failover faster.
        until(lambda: not self._has_alert(site), WAIT_S, f"the alert for {site.name} is resolved")
        # Otherwise, each run would begin at about the same time after a probe.
        time.sleep(random.uniform(0, FAULT_DELAY_MAX_S))

    def _has_alert(self, site: Site) -> bool:
        return ("region_down", site.name) in self._monitor.firing()

    def _fail_over(self, fault: str, site: Site, inject: Callable[[], object]) -> None:
        log(f"{fault} in {site.city}")
        started_s = time.monotonic()
        inject()
        self._wait_until_avoided(site)
        self._deployment.wait_for(f"{CURL} https://{DOMAIN}", [], host=site.client)
        until(lambda: self._has_alert(site), WAIT_S, f"the alert for {site.name}")

        last_wrong_s = {}
        for answer in self._monitor.answers_since(started_s):
            if site.name in answer.regions:
                last_wrong_s[answer.edge] = answer.time_s - started_s
        for edge in self._running_sites():
            if edge in last_wrong_s:
                round_trip_ms = self._deployment.round_trip_ms(site, edge)
                failover = Failover(fault, site.city, round_trip_ms, edge.city)
                self.last_wrong_answers_s[failover].append(last_wrong_s[edge])

    def _operate_without(self, site: Site, service: str) -> str:
        """Does an operator's work while a site is off. Commands must succeed at the first attempt."""
        running = self._running_sites()
        status_s = self._time("gslb status", f"{site.name} is down", exit_code=1)

        # The last region that is up can't be drained.
        target = running[0] if len(running) > 1 else site
        with self._drained(target) as drain_s:
            pass

        regions = [region.name for region in self._sites]
        http = {"routes": [{"match": {}, "pool": "web"}]}
        self._config("gslb").add(f"services/{service}", {"regions": regions, "http": http})
        apply_s = self._apply(f"--accept untried/{site.name}")
        applied_s = time.monotonic()
        for region in running:
            self._wait_for_service(service, region)
        certificate_s = time.monotonic() - applied_s
        return (
            f"status {status_s:.0f} s, drain {drain_s:.0f} s, apply {apply_s:.0f} s, "
            f"new certificate {certificate_s:.0f} s later"
        )

    # Faults under load. The application of each region serves 50 requests a second.

    def check_slow_region(self) -> str:
        return self._check_application_fault(delay_s=SLOW_RESPONSE_S)

    def check_failing_region(self) -> str:
        return self._check_application_fault(error_percent=ERROR_PERCENT)

    def _check_application_fault(self, **fault: float) -> str:
        site, *others = self._sites
        with self._load({site: 25} | dict.fromkeys(others, 5)) as clients:
            self._deployment.set_application_fault(site, **fault)
            with afterwards(self._deployment.set_application_fault, site):
                remark = self._measure_fault(clients, [site])
            return f"{remark}; {self._wait_for_return(clients)}"

    def check_overloaded_neighbour(self) -> str:
        """The nearest region has room for 15 of the 35 requests a second, and the third one for the others."""
        site, neighbour, third = self._sites
        with self._load({site: 35, neighbour: 35, third: 10}) as clients:
            self._deployment.run(step_with("systemctl kill").at(site).command)
            with afterwards(self._deployment.run, step_with("systemctl start").at(site).command):
                remark = self._measure_fault(clients, self._sites)
            return f"{remark}; {self._wait_for_return(clients)}"

    def check_failover_into_overload(self, max_connections: int) -> str:
        """Two regions are at 90 % of their capacity, and one is lost for a minute."""
        lost, survivor, *_ = self._sites
        for site in self._sites:
            config = self._config(site.name)
            config.update("balancer/pools/web/servers/0", max_connections=max_connections)
        self._apply()
        rates = dict.fromkeys((lost, survivor), 0.9 * PAGES_PER_S)
        with self._load(rates, path=PAGE_PATH, write_share=0.2) as clients:
            self._deployment.run(step_with("systemctl kill").at(lost).command)
            log("The fault has begun")
            with afterwards(self._deployment.run, step_with("systemctl start").at(lost).command):
                outage = self._watch(clients, OUTAGE_S)
            log("The fault has ended")
            ended_s = time.monotonic()
            self._watch(clients, AFTER_OUTAGE_S)

        answered = sum(request.served_by == survivor.city for request in outage)
        share = answered / (PAGES_PER_S * OUTAGE_S)
        failed = [request for request in clients.requests if request.failure]
        writes = sum(request.method == "POST" for request in failed)
        recovery_s = max(request.started_s for request in failed) - ended_s
        remark = (
            f"{survivor.city} answers {share:.0%} of its capacity; {len(failed)} requests fail, "
            f"of which {writes} are writes, the last {recovery_s:.0f} s after the restart; "
            f"{lost_logins(clients.requests)} logins are lost"
        )
        assert recovery_s < AFTER_OUTAGE_S - REPORT_INTERVAL_S, f"no recovery: {remark}"
        assert share >= ANSWERED_SHARE_MIN or not max_connections, remark
        return remark

    @contextlib.contextmanager
    def _load(self, rates: Mapping[Site, float], **options: Any) -> Iterator[Clients]:
        self._deployment.replace_tutorial_servers()
        self._wait_until_healthy()
        self._wait_until_quiet()
        clients = Clients(self._deployment, rates, **options)
        with clients.running():
            self._watch(clients, LOAD_BEFORE_S)
            assert error_rate(clients.requests) < FAILED_SHARE_MAX, "failures before the fault"
            yield clients

    def _measure_fault(self, clients: Clients, sites: Sequence[Site]) -> str:
        """Watches a fault that has just begun, and judges it by the clients of `sites`."""
        log("The fault has begun")
        started_s = time.monotonic()
        self._watch(clients, FAULT_UNDER_LOAD_S / 2)
        status = self._deployment.run("gslb status", exit_codes=(0, 1, 2))
        log(status)
        headline = " ".join(status.partition("\n\n")[0].split())  # it may be wrapped
        self._watch(clients, FAULT_UNDER_LOAD_S / 2)
        # Of the latest requests, only the fast ones have finished.
        ended_s = time.monotonic() - REPORT_INTERVAL_S

        def failed(from_s: float, to_s: float) -> float:
            requests = (one for one in clients.requests if from_s <= one.started_s < to_s)
            return error_rate([one for one in requests if one.site in sites])

        sent = sum(started_s <= request.started_s < ended_s for request in clients.requests)
        planned = sum(clients.rates.values()) * (ended_s - started_s)
        assert sent > 0.9 * planned, f"this machine sent only {sent} of {planned:.0f} requests"

        early = failed(started_s, started_s + REACTION_S)
        later = failed(started_s + REACTION_S, ended_s)
        remark = (
            f"{early:.1%} failed in the first {REACTION_S:g} s, and {later:.1%} afterwards; "
            f'status: "{headline}"'
        )
        assert later < FAILED_SHARE_MAX, remark
        return remark

    def _wait_for_return(self, clients: Clients) -> str:
        log("The fault has ended")
        started_s = time.monotonic()
        while (elapsed_s := time.monotonic() - started_s) < WAIT_S:
            latest = self._watch(clients, REPORT_INTERVAL_S)
            at_home = sum(request.served_by == request.site.city for request in latest)
            if at_home >= RETURNED_SHARE_MIN * len(latest):
                failed = error_rate(clients.finished_since(started_s))
                return f"clients return within {elapsed_s:.0f} s, and {failed:.1%} fail meanwhile"
        raise AssertionError(f"clients haven't returned after {WAIT_S:g} s")

    def _watch(self, clients: Clients, duration_s: float) -> list[Request]:
        """Prints what the clients get, and returns the requests that have finished meanwhile."""
        started_s = time.monotonic()
        while (left_s := started_s + duration_s - time.monotonic()) > 0:
            since_s = time.monotonic()
            time.sleep(min(left_s, REPORT_INTERVAL_S))
            for line in summary(clients.finished_since(since_s)).splitlines():
                log(f"    {line}")
        return clients.finished_since(started_s)

    # Sessions

    def check_sessions_by_cookie(self) -> str:
        self._configure_sessions("cookie")
        return self._move_sessions("-b ~/{user}.cookies -c ~/{user}.cookies")

    def check_sessions_by_key(self) -> str:
        self._configure_sessions("header:X-User")
        return self._move_sessions("-H 'X-User: {user}'")

    def _move_sessions(self, identity: str) -> str:
        """`identity` has the options with which curl acts as `{user}`. The application names its region."""
        users = {}
        for home, destination in itertools.product(self._sites, repeat=2):
            users[home, destination] = identity.format(user=f"{home.name}-{destination.name}")
            self._request(home, served_by=home, options=users[home, destination])

        drained, other, *_ = self._sites
        with self._drained(drained):
            options = f"{users[drained, drained]} --resolve {DOMAIN}:443:{other.region_address}"
            self._request(drained, served_by=drained, options=options)
        self._wait_until_healthy()

        for (home, destination), options in users.items():
            self._request(destination, served_by=home, options=options)

        # No request may hang on an open connection to a region that can no longer be reached.
        self._request(other, served_by=drained, options=users[drained, other])
        self._deployment.cut(drained, other)
        with afterwards(self._deployment.heal):
            for _ in range(REQUESTS_DURING_CUT):
                self._request(other, served_by=other, options=users[drained, other])
        return "they survive a drain, and a move between any two regions"

    def check_distant_redis(self) -> str:
        *others, site = self._sites
        distance_ms = min(self._deployment.round_trip_ms(site, other) for other in others)
        self._config("gslb").update(f"services/{DOMAIN}/http", limits=["users"])
        self._configure_sessions(
            "header:X-User",
            limits={"users": {"rate": "100/s", "key": "header:X-User", "scope": "shared"}},
        )
        nearby_ms = self._time_new_sessions(site, "nearby")
        problems = [
            f"sessions by key are lost when they move to {site.name}",
            # Shared limits use the first site's Redis by default, so this is already true.
            f"bursts can exceed the shared rate limits of {site.name}",
            "Redis in this region",
        ]

        systemctl = f"ssh {site.edge_address} sudo systemctl"
        self._deployment.run(f"{systemctl} stop gslb-redis")
        with afterwards(self._deployment.run, f"{systemctl} start gslb-redis"):
            # Both before and after the region has noticed it.
            times_ms = self._time_new_sessions(site, "early")
            self._deployment.wait_for("gslb status --all", problems)
            times_ms += self._time_new_sessions(site, "late")
        remark = (
            f"requests take {statistics.median(times_ms):.0f} ms (at most {max(times_ms):.0f}) "
            f"with Redis {distance_ms} ms away, and {statistics.median(nearby_ms):.0f} ms "
            f"(at most {max(nearby_ms):.0f}) with one nearby"
        )
        # Scheduling alone may add 20 ms. A request that waited for Redis would take a round trip.
        assert max(times_ms) < distance_ms, remark
        return remark

    def _time_new_sessions(self, site: Site, prefix: str) -> list[float]:
        """The milliseconds from each request to its response, without DNS and the handshakes."""
        times_ms = []
        for number in range(TIMED_REQUESTS):
            options = f"-H 'X-User: {prefix}-{number}' -w '%{{time_appconnect}} %{{time_total}}'"
            *_, sent_s, received_s = self._request(site, served_by=site, options=options).split()
            times_ms.append(1000 * (float(received_s) - float(sent_s)))
        return times_ms

    def _configure_sessions(self, by: str, **balancer: Any) -> None:
        for site in self._sites:
            self._config(site.name).update("balancer/pools/web", sticky={"by": by})
            self._config(site.name).update("balancer", **balancer)
        self._apply()
        self._wait_until_healthy()

    # The operator

    def _config(self, name: str) -> ConfigFile:
        return ConfigFile(self._deployment.cluster / "config" / f"{name}.yaml")

    def _apply(self, *options: str) -> float:
        return self._time(" ".join([step_with("gslb apply").command, *options]))

    @contextlib.contextmanager
    def _drained(self, site: Site) -> Iterator[float]:
        """Yields the seconds that the command took."""
        drain_s = self._time(f"gslb drain {site.name} --reason maintenance")
        with afterwards(self._time, f"gslb undrain {site.name}"):
            self._wait_until_avoided(site)
            yield drain_s

    def _time(self, command: str, *shown: str, exit_code: int = 0) -> float:
        log(command)
        started_s = time.monotonic()
        self._deployment.run(command, shown, exit_codes=[exit_code])
        return time.monotonic() - started_s

    # What clients see

    def _running_sites(self) -> list[Site]:
        return [site for site in self._sites if site not in self._deployment.powered_off]

    def _request(self, client: Site, *, served_by: Site, options: str = "") -> str:
        command = f"{CURL} {options} https://{DOMAIN}"
        return self._deployment.run(command, [served_by.city], host=client.client)

    def _wait_for_service(self, name: str, site: Site) -> None:
        self._deployment.wait_for(f"{CURL} https://{name}", [site.city], host=site.client)
        if site.second_address:  # DNS may have led to either host
            for address in site.region_hosts.values():
                command = f"{CURL} --resolve {name}:443:{address} https://{name}"
                self._deployment.wait_for(command, [site.city], host=site.client)

    def _wait_until_healthy(self) -> None:
        self._wait_for_answers(lambda answer: answer.is_nearest, "answer with the nearest region")
        for site in self._sites:
            self._wait_for_service(DOMAIN, site)
        nodes = sum(1 + len(site.region_hosts) for site in self._sites)
        self._deployment.wait_for("gslb status", [f"{nodes} of {nodes} nodes reporting"])

    def _wait_until_quiet(self) -> None:
        """The answers may be right while some nodes still see the last fault, which would add to the next."""
        until(lambda: not self._monitor.firing(), WAIT_S, "all alerts are resolved")
        until(
            lambda: "Problems" not in self._deployment.run("gslb status"),
            WAIT_S,
            "the status has no problems",
        )

    def _wait_until_avoided(self, site: Site) -> None:
        def avoids_site(answer: Answer) -> bool:
            return bool(answer.regions) and site.name not in answer.regions

        self._wait_for_answers(avoids_site, f"avoid {site.name}")

    def _wait_for_answers(self, is_right: Callable[[Answer], bool], what: str) -> None:
        def all_are_right() -> bool:
            answers = self._monitor.answers_since(time.monotonic() - STABLE_S)
            edges = {answer.edge for answer in answers}
            return edges == set(self._running_sites()) and all(map(is_right, answers))

        until(all_are_right, WAIT_S, f"all edges {what}")
