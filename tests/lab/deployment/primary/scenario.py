"""The events, and what must hold in each. All begin and end with a primary, a standby, and users who are served."""

import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from tests.lab.deployment.deployment import DOMAIN, WAIT_S, log
from tests.lab.deployment.monitor import Monitor
from tests.lab.deployment.primary.deployment import PrimaryDeployment
from tests.lab.deployment.primary.users import BROWSER_AGENTS, UserRequest, Users
from tests.lab.deployment.scenario import afterwards
from tests.lab.deployment.sites import Site
from tests.support.clusters.sandbox import until

PLANNED = ("switchover", "killed-command", "killed-pause", "drill")
EVENTS = (*PLANNED, "standby-loss", "witness-loss", "primary-loss", "partition")
PAUSE = f"gslb pause {DOMAIN} --"
PAUSE_EXPIRY_S = 30.0
STEADY_S = 5.0
WATCH_S = 20.0  # of a state that may be steady from the start, or never
KILLED = 128 + 9  # an exit code


class PrimaryScenario:
    """Without `automation`, a switchover has no pause, and may fail requests."""

    def __init__(
        self, deployment: PrimaryDeployment, monitor: Monitor, users: Users, *, automation: bool
    ) -> None:
        self._deployment = deployment
        self._monitor = monitor
        self._users = users
        self._automation = automation
        self._primary, self._standby = deployment.regions

    def checks(self, events: Sequence[str]) -> Iterator[tuple[str, Callable[[], str]]]:
        actions = {
            "switchover": self._switch_over,
            "killed-command": self._kill_command,
            "killed-pause": self._kill_pause,
            "drill": self._drill,
            "standby-loss": lambda: self._lose(self._standby),
            "witness-loss": lambda: self._lose(self._deployment.witness),
            "primary-loss": lambda: self._lose(self._primary),
            "partition": self._partition,
        }
        for event in events:
            check = partial(self._check, event, actions[event])
            yield f"{self._deployment.design}: {event}", check
            if event == "switchover":
                yield f"{self._deployment.design}: and back", check

    def _check(self, event: str, action: Callable[[], None]) -> str:
        self._wait_until_healthy(time.monotonic() - 2 * STEADY_S)
        if event not in PLANNED:
            self._bring_users_home()
        log(f"The primary is in {self._primary.city}")
        self._deployment.hurry_regions()
        earlier_alerts = len(self._monitor.alerts)
        started_s = time.monotonic()
        try:
            action()
            self._wait_until_healthy(time.monotonic())
            ended_s = time.monotonic()
            until(lambda: self._users.have_finished(0, ended_s), WAIT_S, "all requests end")
        finally:
            requests = self._users.finished_since(started_s)
            _log_failures(requests, started_s)

        alerts = self._monitor.alerts[earlier_alerts:]
        pages = {one.rule for one in alerts if (one.level, one.status) == ("page", "firing")}
        remark = f"{_summary(requests, started_s)}; pages: {', '.join(sorted(pages)) or 'none'}"
        remark += f"; {self._check_writes()}"
        assert all(request.status != 401 for request in requests), f"a login is lost: {remark}"
        if event in PLANNED and self._automation:
            # A pause doesn't delay the messages of a WebSocket.
            failed = [one for one in requests if one.failure and one.kind != "message"]
            assert not failed, remark
            assert not pages or event == "killed-pause", remark
        return remark

    def _bring_users_home(self) -> None:
        """After an earlier event, resolvers avoid an edge, and connections remain at the other region."""
        self._deployment.expire_caches()
        self._users.reconnect()
        self._wait_until_served(time.monotonic())

    def _check_writes(self) -> str:
        acknowledged = {one.token for one in self._users.requests if one.token and not one.failure}
        stored = self._deployment.stored_notes(self._primary)
        lost = acknowledged - stored.keys()
        repeated = [token for token, count in stored.items() if count > 1]
        assert not lost, f"{len(lost)} acknowledged writes are lost"
        assert not repeated, f"{len(repeated)} writes are stored more than once"
        return f"all {len(acknowledged)} acknowledged writes so far are stored once"

    # The events

    def _switch_over(self) -> None:
        started_s = time.monotonic()
        command = f"patronictl switchover --force --candidate {self._standby.name}"
        if self._deployment.design == "writes":  # as in the guide
            restarted = f"until pg_isready -qh {self._primary.region_address}; do sleep 1; done"
            command = f"sh -c '{command} && {restarted}'"
        self._run(f"{PAUSE} {command}" if self._automation else command)
        self._wait_for_promotion()
        self._wait_until_served(time.monotonic())
        if self._automation and self._deployment.design != "leader":
            for answer in self._monitor.answers_since(started_s):
                assert answer.is_nearest or answer.client == self._deployment.witness, str(answer)

    def _kill_command(self) -> None:
        assert self._longest_wait_after_kill("$$") < PAUSE_EXPIRY_S / 2, "the pause went on"

    def _kill_pause(self) -> None:
        assert self._longest_wait_after_kill("$PPID") > PAUSE_EXPIRY_S / 2, "no request waited"

    def _longest_wait_after_kill(self, process: str) -> float:
        started_s = time.monotonic()
        self._run(f"{PAUSE} sh -c 'sleep 2; kill -KILL {process}'; exit $?", KILLED)
        self._wait_until_served(time.monotonic())
        return max(request.duration_s for request in self._users.finished_since(started_s))

    def _drill(self) -> None:
        until(lambda: not self._monitor.firing(), WAIT_S, "all alerts are resolved")
        # A drill refuses the region that leads a service.
        site = self._standby if self._deployment.design == "leader" else self._primary
        # It is inconclusive if no clients move, or only a few.
        log(self._deployment.run(f"gslb drill {site.name} --live --for 15s", exit_codes=[0, 3]))

    def _lose(self, site: Site) -> None:
        self._deployment.power_off(site)
        with afterwards(self._deployment.power_on, site):
            if site == self._primary:
                self._wait_for_promotion()
            else:
                time.sleep(WATCH_S)
            # If an upload has filled the socket, Chromium keeps a dead connection until TCP gives up.
            self._wait_until_served(time.monotonic(), with_browser=site == self._deployment.witness)

    def _partition(self) -> None:
        """Users who reach the isolated site may fail until the end, so only the others must be served."""
        self._deployment.isolate(self._primary)
        with afterwards(self._deployment.heal):
            self._wait_for_promotion()
            promoted_s = time.monotonic()
            time.sleep(WATCH_S)
            requests = self._users.started_between(promoted_s, time.monotonic())
            assert any(one.token and not one.failure for one in requests), "no write succeeds"
        log("The partition has ended")

    def _run(self, command: str, exit_code: int = 0) -> None:
        log(command)
        log(self._deployment.run(command, exit_codes=[exit_code]))

    # Waiting

    def _wait_for_promotion(self) -> None:
        until(lambda: self._deployment.has_role(self._standby, "primary"), WAIT_S, "a promotion")
        log(f"The primary is in {self._standby.city}")

    def _wait_until_healthy(self, since_s: float) -> None:
        self._primary, self._standby = self._deployment.wait_for_replication()
        regions = set(self._deployment.regions)
        until(lambda: self._users.active_sites == regions, WAIT_S, "all users have logged in")
        until(self._are_pages_resolved, WAIT_S, "all pages are resolved")
        until(self._are_answers_normal, WAIT_S, "all edges give the usual answers")
        self._wait_until_served(since_s)

    def _are_pages_resolved(self) -> bool:
        pages = {(one.rule, one.subject) for one in self._monitor.alerts if one.level == "page"}
        return not pages & self._monitor.firing()

    def _are_answers_normal(self) -> bool:
        answers = self._monitor.answers_since(time.monotonic() - 1)
        if {answer.edge for answer in answers} != set(self._deployment.sites):
            return False
        if self._deployment.design == "leader":
            return all(answer.regions == {self._primary.name} for answer in answers)
        return all(one.is_nearest for one in answers if one.client in self._deployment.regions)

    def _wait_until_served(self, since_s: float, *, with_browser: bool = True) -> None:
        """Waits for a period in which there are requests of all kinds, and all succeed."""
        ignored = () if with_browser else BROWSER_AGENTS
        kinds = {"read", "write", "upload"} | ({"message"} if with_browser else set())

        def is_steady() -> bool:
            to_s = time.monotonic() - STEADY_S / 2
            from_s = to_s - STEADY_S
            if from_s < since_s or not self._users.have_finished(from_s, to_s, without=ignored):
                return False
            requests = self._users.started_between(from_s, to_s, without=ignored)
            has_all = {one.kind for one in requests} == kinds
            return has_all and not any(request.failure for request in requests)

        try:
            until(is_steady, WAIT_S / 2, "all users are served")
        except AssertionError:
            _log_failures(self._users.finished_since(since_s), since_s)
            raise


def _summary(requests: Sequence[UserRequest], started_s: float) -> str:
    counts = []
    for kind in ("read", "write", "upload", "message"):
        have_failed = [bool(request.failure) for request in requests if request.kind == kind]
        counts.append(f"{sum(have_failed)} of {len(have_failed)} {kind}s")
    slowest_s = max(one.duration_s for one in requests if not one.failure)
    logged_out = sum(request.status == 401 for request in requests)
    return (
        f"in {time.monotonic() - started_s:.0f} s, {', '.join(counts)} failed; "
        f"slowest success {slowest_s:.1f} s; {logged_out} without their login"
    )


def _log_failures(requests: Sequence[UserRequest], started_s: float) -> None:
    groups = defaultdict(list)
    for one in requests:
        if one.failure:
            groups[one.site.city, one.agent, one.failure].append(one.started_s - started_s)
    for group, times_s in sorted(groups.items()):
        period = f"sent from {min(times_s):.1f} to {max(times_s):.1f} s"
        log(f"    {len(times_s)} failed, {period}: {', '.join(group)}")
