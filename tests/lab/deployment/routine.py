"""The routine tasks of an operator, with the commands of the guides.

None may fail a request or page anybody, except for the changes that are meant to be broken.
"""

import contextlib
import re
import runpy
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from pathlib import Path

from gslb import __version__
from gslb.control.cluster.members import DISCOVERY_S
from tests.lab.deployment.application import BROKEN_PATH
from tests.lab.deployment.attacker import Attacker
from tests.lab.deployment.clients import Clients, error_rate, summary
from tests.lab.deployment.deployment import DOMAIN, WAIT_S, Deployment, log
from tests.lab.deployment.monitor import Monitor
from tests.lab.deployment.scenario import CURL, FAILURES, afterwards
from tests.lab.deployment.tutorial import RECORD, step_with, steps
from tests.support.clusters.sandbox import ROOT, until
from tests.support.config.config_file import ConfigFile, parse
from tests.support.geo.small_geo import small_geo
from tests.support.hosts.systemd_hosts import HOME, PACKAGES

STEPS = (
    "upgrade",  # first, because the guides describe the new version
    "add-hosts",
    "local-drill",
    "live-drill",
    "rotate-key",
    "replace-host",
    "failed-upgrade",
    "restore",
    "bad-admin-address",
    "bad-dns-address",
    "broken-changes",
    "reboot",
    "remove-region",
    "remove-edge",
    "compromise",
)
DOWNTIME_S = 30.0  # of a host that reboots; long enough for its alerts
REQUESTS_PER_S = 5  # from each site
AFTERMATH_S = 12.0  # longer than the TTL, so that a step's last answers are used within the step
QUIET_S = 120.0
NEW_VERSION = f"{__version__}.post1"
WHEELS = ROOT / ".cache/wheels"
MISSING_ADDRESS = "203.0.113.9"
# Health checks pass with each of these routes, and the preview has no finding. By the status that clients get.
BROKEN_ROUTES = {
    500: f"[{{match: {{}}, pool: web, rewrite: {{path: {BROKEN_PATH}}}}}]",
    404: "[{match: {query: {work: {present: false}}}, pool: web}]",
    403: "[{match: {}, pool: web, allow: [172.16.0.0/12]}]",
}
BUSY_REQUESTS_PER_S = 15
UNDONE_MAX_S = 15.0
FIRST_EVENT = (
    "import sqlite3; print(next(sqlite3.connect('timeline.db').execute('SELECT * FROM events')))"
)


def section(page: str, heading: str) -> str:
    """The text of a guide from this heading to the next one."""
    _, found, text = (ROOT / "docs/howto" / page).read_text().partition(f"## {heading}\n")
    assert found, f"{page} has no heading {heading!r}"
    return text.partition("\n##")[0]


def commands(page: str, heading: str) -> list[str]:
    """The commands of a section that run on the laptop."""
    found = [step.command for step in steps(section(page, heading))]
    assert found, f"{page} has no commands under {heading!r}"
    return found


def script(page: str, heading: str) -> str:
    """The commands of a section that run on a host."""
    [block] = re.findall(r"```sh\n(.*?)\n```", section(page, heading), re.DOTALL)
    return block


def older_checkout(commit: str | None, folder: Path) -> Path:
    """Unpacks the version that an upgrade starts from, with its packages. The default is the last release."""
    if commit is None:
        # The tag of HEAD itself is that of the new version.
        git = ["git", "tag", "--merged=HEAD", "--no-contains=HEAD", "--sort=-version:refname"]
        tags = subprocess.check_output([*git, "--list", "v[0-9]*"], cwd=ROOT, text=True).split()
        if not tags:
            log("No earlier release has a tag, so the upgrade starts from HEAD: see --upgrade-from")
        commit = tags[0] if tags else "HEAD"
    log(f"The cluster begins with {commit}")
    archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
    folder.mkdir()
    subprocess.run(["tar", "--extract", "--directory", folder], input=archive, check=True)
    install = [sys.executable, "-m", "pip", "install", "-qq", "--no-deps", "--target", PACKAGES]
    subprocess.run([*install, "-r", "requirements.txt"], cwd=folder, check=True)
    return folder


class Routine:
    """Begins with the tutorial's cluster. The hosts of the third site are empty."""

    def __init__(self, deployment: Deployment, monitor: Monitor) -> None:
        self._deployment = deployment
        self._monitor = monitor
        self._clients = Clients(deployment, dict.fromkeys(deployment.sites, REQUESTS_PER_S))
        self._frankfurt, new_york, *_ = deployment.sites
        self._sydney = deployment.sites[-1]
        self._hosts = [*self._frankfurt.hosts, *new_york.hosts]
        self._regions = {site.name: site for site in deployment.sites}
        self._is_upgraded = False

    def checks(self, names: Iterable[str]) -> Iterator[tuple[str, Callable[[], str]]]:
        self._wait_until_quiet()
        with self._clients.running():
            for name in names:
                if name == "broken-changes":
                    for status in BROKEN_ROUTES:
                        yield f"a change that causes {status}", partial(self.broken_change, status)
                else:
                    yield name, partial(self._measure, getattr(self, name.replace("-", "_")))

    def _measure(self, step: Callable[[], None]) -> str:
        started_s = time.monotonic()
        earlier_requests = len(self._clients.requests)
        earlier_alerts = len(self._monitor.alerts)
        failure = ""
        try:
            step()
            time.sleep(AFTERMATH_S)
            self._wait_until_quiet()
        except FAILURES as error:
            failure = f"; {error}"

        requests = self._clients.requests[earlier_requests:]
        failed = sum(bool(request.failure) for request in requests)
        log(summary(requests))
        slowest_s = max((request.duration_s for request in requests), default=0)
        alerts = self._monitor.alerts[earlier_alerts:]
        levels = [alert.level for alert in alerts if alert.status == "firing"]
        remark = (
            f"{time.monotonic() - started_s:.0f} s, {failed} of {len(requests)} requests failed, "
            f"slowest {slowest_s:.1f} s, {levels.count('page')} pages, "
            f"{levels.count('ticket')} tickets{failure}"
        )
        if failure or failed or not requests or "page" in levels:
            raise AssertionError(remark)
        return remark

    def _follow(self, page: str, heading: str, **options: Collection) -> str:
        """Runs the commands of a section as they are, and returns their output."""
        return "".join(self._run(command, **options) for command in commands(page, heading))

    # Hosts and keys

    def add_hosts(self) -> None:
        self._run(step_with("http.server").at(self._sydney).command)
        for host in self._sydney.hosts:
            self._catch_up(host)
        output = self._follow("init.md", "Adding a region or an edge")
        self._hosts += self._sydney.hosts
        self._deployment.delegate(self._deployment.delegation + "".join(RECORD.findall(output)))
        self._verify_delegation()

    def remove_region(self) -> None:
        self._follow("init.md", "Removing a region or an edge")
        self._uninstall(self._sydney.name)

    def remove_edge(self) -> None:
        """Follows the steps that the command prints, but doesn't wait an hour for the TTL."""
        output = self._run(f"gslb hosts remove {self._sydney.edge} --yes")
        self._undelegate(output)
        [apply] = re.findall(r"gslb apply .*", output)
        self._uninstall(self._sydney.edge)  # this must also stop it
        self._run(f"{apply} --yes")
        self._verify_delegation()

    def _undelegate(self, output: str) -> None:
        """Deletes the records that a command has printed from the parent zone."""
        records = self._deployment.delegation
        for record in RECORD.findall(output):
            records = records.replace(record, "")
        self._deployment.delegate(records)

    def _verify_delegation(self) -> None:
        verify = step_with("gslb zone delegation")
        self._deployment.wait_for(verify.command, verify.shown)

    def replace_host(self) -> None:
        drain, *_ = commands("deploy.md", "A region")
        self._run(drain)
        self._replace_machine(self._frankfurt.name)
        self._run(step_with("http.server").command)
        self._follow("init.md", "Replacing a host")

    def rotate_key(self) -> None:
        old_key = self._deployment.run("cat secrets/cluster.key").strip()
        self._follow("init.md", "Rotating the cluster key")
        for host in self._hosts:
            keys = self._deployment.run("cat /etc/gslb/cluster.key", host=host)
            assert old_key not in keys, f"{host} still has the old key"

    # Drills

    def local_drill(self) -> None:
        started_s = time.monotonic()
        self._follow("drills.md", "Local drills")
        assert not self._has_frankfurt_moved(started_s), "the drill has moved real clients"

    def live_drill(self) -> None:
        started_s = time.monotonic()
        rates = self._clients.rates
        self._clients.rates = dict.fromkeys(rates, BUSY_REQUESTS_PER_S)  # enough for a verdict
        try:
            # A healthy drill can be inconclusive by chance.
            output = self._follow("drills.md", "Live drills", exit_codes=(0, 3))
        finally:
            self._clients.rates = rates
        assert "arrived by DNS" in output
        assert self._has_frankfurt_moved(started_s), "the drill has moved no clients"

    def _has_frankfurt_moved(self, since_s: float) -> bool:
        answers = self._monitor.answers_since(since_s)
        return not all(answer.is_nearest for answer in answers if answer.client == self._frankfurt)

    # The package

    def upgrade(self) -> None:
        """Halfway, both versions of the command apply a change to both versions of the nodes."""
        half = len(self._hosts) // 2
        self._upgrade_hosts(self._hosts[:half])
        for source in (self._deployment.source, ROOT):
            self._deployment.laptop_source = source
            self._run("echo '# a change' >> config/gslb.yaml")
            apply = step_with("gslb apply")
            self._run(apply.command, shown=apply.shown)
            self._wait_until_quiet()
        self._upgrade_hosts(self._hosts[half:])
        self._is_upgraded = True

    def _upgrade_hosts(self, hosts: Iterable[str]) -> None:
        old = runpy.run_path(str(self._deployment.source / "gslb/__init__.py"))["__version__"]
        for host in hosts:
            self._copy_release(host)
            output = self._install(host)
            assert f"{old} → {NEW_VERSION}" in output, output

    def _catch_up(self, host: str) -> None:
        """Gives an empty host the version of the others."""
        if self._is_upgraded:
            self._copy_release(host)
            self._install(host)

    def failed_upgrade(self) -> None:
        host = self._frankfurt.edge
        state = f"readlink /opt/gslb/bin && systemctl show -p MainPID gslb-edge@{host}"
        before = self._run(state, host=host)
        for damage, message in (
            ("rm wheels/uvloop*", "No matching distribution"),
            ("echo 'raise SystemExit(1)' >> gslb/node/start.py", "previous version stays"),
        ):
            self._copy_release(host)
            self._run(f"cd release && {damage}", host=host)
            self._install(host, shown=[message], exit_codes=[1])
            assert self._run(state, host=host) == before, "the installation has changed"
        self._run("gslb restart", host=host)

    def _copy_release(self, host: str) -> None:
        """Copies this repository with a higher version, and its packages: the hosts have no Internet."""
        release = self._deployment.folder / "release"
        if not release.exists():
            download = [sys.executable, "-m", "pip", "download", "-qq", "--no-deps"]
            subprocess.run(
                [*download, "-r", "requirements.txt", "-d", WHEELS], cwd=ROOT, check=True
            )
            ignored = shutil.ignore_patterns(".*", "__pycache__", "build", "tests")
            shutil.copytree(ROOT, release, ignore=ignored)
            shutil.copytree(WHEELS, release / "wheels")
            if not self._deployment.is_small:
                shutil.copy(small_geo(), release / "data/gslb-geo.mmdb")
            (release / "gslb/__init__.py").write_text(f'__version__ = "{NEW_VERSION}"\n')
        address = self._deployment.network.addresses[host]
        self._run(f"scp -r {release} {address}:")

    def _install(self, host: str, **expected: Collection) -> str:
        offline = f"PIP_NO_INDEX=1 PIP_FIND_LINKS={HOME}/release/wheels"
        command = f"cd release && {offline} {script('deploy.md', 'Installation')}"
        return self._run(command, host=host, **expected)

    def _uninstall(self, host: str) -> None:
        self._hosts.remove(host)
        self._run("cp /usr/local/bin/gslb-uninstall .", host=host)
        self._run(script("deploy.md", "Uninstalling"), host=host)
        self._run("ls /etc/gslb/node.key /var/lib/gslb-*/*/certificates", host=host)
        self._run("./gslb-uninstall --purge --yes", host=host)
        folders = "/etc /run /usr/local /usr/share/doc /var/lib /var/cache /var/log"
        left = self._run(
            f"find /opt -maxdepth 1 -name gslb; find {folders} -maxdepth 4 -name 'gslb*'", host=host
        )
        assert not left, f"files remain on {host}"

    # Backups

    def restore(self) -> None:
        deployment = self._deployment
        self._follow("backup.md", "The cluster's folder")
        restore = " && ".join(commands("backup.md", "Restoring the folder"))
        self._run(f"cd && rm -r my-cluster && {restore}")

        host = self._frankfurt.edge
        ssh = f"ssh {self._frankfurt.edge_address}"
        state = f"/var/lib/gslb-edge-{host}/{host}"
        first_event = f'cd {state} && python3 -c "{FIRST_EVENT}"'
        before = self._run(first_event, host=host)
        self._run(script("backup.md", "The state of a node"), host=host)
        self._run(f"{ssh} cat gslb-state.tar.gz > ~/state")
        with self._maintenance(host):
            self._replace_machine(host)
            self._run(f"{ssh} 'cat > gslb-state.tar.gz' < ~/state")
            self._run(script("backup.md", "Restoring the state"), host=host)
            self._run(f"gslb hosts install {host}")
        assert self._run(first_event, host=host) == before, "the history is lost"
        assert ".broken" not in deployment.run(f"ls {state}", host=host), "a file was refused"

    # Bad revisions

    def bad_admin_address(self) -> None:
        self._apply_missing_address(9470)

    def bad_dns_address(self) -> None:
        self._apply_missing_address(53)

    def _apply_missing_address(self, port: int) -> None:
        """The command must fail, and the canary must survive a reboot before the correction."""
        config = ConfigFile(self._deployment.cluster / "config/gslb.yaml")
        good = f'"0.0.0.0:{port}"'
        bad = f'"{MISSING_ADDRESS}:{port}"'
        apply = step_with("gslb apply").command
        config.replace_text(good, bad)
        with afterwards(self._run, apply), afterwards(config.replace_text, bad, good):
            self._run(apply, shown=[MISSING_ADDRESS], exit_codes=[1, 2])
            self._run(f"{apply} --accept missing-address", exit_codes=[1, 2])
            self._reboot(self._frankfurt.edge, downtime_s=0)

    def broken_change(self, status: int) -> str:
        """All regions get routes that fail every request. Only the canary may ever use them."""
        deployment = self._deployment
        deployment.replace_tutorial_servers()
        self._wait_until_quiet()
        with contextlib.ExitStack() as stack:
            stack.callback(setattr, self._clients, "rates", self._clients.rates)
            self._clients.rates = dict.fromkeys(deployment.sites, BUSY_REQUESTS_PER_S)
            time.sleep(2 * AFTERMATH_S)  # the canary compares with the time before the change

            apply = step_with("gslb apply").command
            stack.callback(self._run, apply)
            config = ConfigFile(deployment.cluster / "config/gslb.yaml")
            stack.callback(config.path.write_text, config.path.read_text())
            for name in config.get("services"):
                config.set(f"services/{name}/http", parse(f"routes: {BROKEN_ROUTES[status]}"))
            started_s = time.monotonic()
            self._run(apply, exit_codes=[1])  # with 2, it was never sent
            apply_s = time.monotonic() - started_s
            time.sleep(3 * AFTERMATH_S)  # until every trial deadline has passed
            requests = self._clients.finished_since(started_s)

        log(summary(requests))
        failed = [request for request in requests if request.failure]
        assert any(f"status {status}" in one.failure for one in failed), f"no client got a {status}"
        addresses = {request.failure.rpartition(" at ")[2] for request in failed}
        assert len(addresses) == 1, f"requests have failed at {', '.join(sorted(addresses))}"
        times_s = [request.started_s for request in failed]
        broken_s = max(times_s) - min(times_s)
        remark = (
            f"undone after {broken_s:.1f} s, apply failed after {apply_s:.0f} s, {len(failed)} of "
            f"{len(requests)} requests failed ({error_rate(requests):.1%})"
        )
        assert broken_s <= UNDONE_MAX_S, remark
        self._wait_until_quiet()
        return remark

    # An attacker

    def compromise(self) -> None:
        """The attacker has the first edge, which has ordered the certificates, and its region. Both keep running."""
        deployment = self._deployment
        attacker = Attacker(deployment, self._frankfurt)
        self._run("cp -a . ../old-folder")
        self._hosts = [host for host in self._hosts if host not in self._frankfurt.hosts]

        [recover] = commands("init.md", "Recovering from a compromised host")
        shown = ["The account is deactivated", "delete these records"]
        self._undelegate(self._run(recover, shown=shown, exit_codes=[1]))
        deployment.expire_caches()
        self._verify_delegation()
        self._run(recover, shown=["has recovered"])
        self._run("gslb certificates")
        attacker.verify_locked_out(self._hosts)

        self._run("gslb rollback --yes", shown=["can't be rolled back"], exit_codes=[2])
        attacker.verify_locked_out(self._hosts)
        self._run(
            f"cd ../old-folder && gslb hosts install {' '.join(self._hosts)}", exit_codes=[1, 2]
        )
        attacker.verify_locked_out(self._hosts)

    # Maintenance

    def reboot(self) -> None:
        for host in self._hosts:
            self._reboot(host, DOWNTIME_S)

    def _reboot(self, host: str, downtime_s: float) -> None:
        with self._maintenance(host) as reboot:
            with self._shut_down(host, reboot):
                time.sleep(downtime_s)
            if host in self._regions:
                self._deployment.start_application(self._regions[host])

    def _replace_machine(self, host: str) -> None:
        address = self._deployment.network.addresses[host]
        with self._shut_down(host, f"ssh {address} sudo systemctl poweroff"):
            self._deployment.hosts.erase(host)
        self._run(f"echo new-{host} > /etc/hostname && hostname new-{host}", host=host)
        self._catch_up(host)

    @contextlib.contextmanager
    def _maintenance(self, host: str) -> Iterator[str]:
        """Follows the guide to planned maintenance, and yields its command for a reboot."""
        address = self._deployment.network.addresses[host]
        heading = "A region" if host in self._regions else "An edge"
        begin, reboot, _status, end = commands("deploy.md", heading)
        with afterwards(self._run, end.replace("frankfurt", host)):
            self._run(begin.replace("frankfurt", host))
            yield re.sub(r"192\.0\.2\.\d+", address, reboot)
            self._wait_for_nodes()
            time.sleep(DISCOVERY_S)  # an edge refuses changes for this long: see apply.md

    @contextlib.contextmanager
    def _shut_down(self, host: str, command: str) -> Iterator[None]:
        self._run(f"{command} || true")  # the shutdown may end the session
        hosts = self._deployment.hosts
        until(lambda: not hosts.is_running(host), WAIT_S, f"{host} has shut down")
        with self._deployment.host_off(host):
            yield

    # The operator

    def _run(self, command: str, **options: Collection) -> str:
        log(f"{options.get('host', '')}$ {command}")
        output = self._deployment.run(command, **options)
        print(output, end="", flush=True)
        return output

    def _wait_for_nodes(self) -> None:
        deployment = self._deployment
        nodes = len(self._hosts)
        for site in deployment.sites:
            if site.edge in self._hosts:
                deployment.wait_for(f"dig +time=1 @{site.edge_address} {DOMAIN}", ["NOERROR"])
        deployment.wait_for("gslb status", [f"{nodes} of {nodes} nodes reporting"])

    def _wait_until_quiet(self) -> None:
        """Each region has its clients, and no problem or alert is left."""
        deployment = self._deployment
        self._wait_for_nodes()
        for site in deployment.sites:
            if site.name in self._hosts:
                deployment.wait_for(f"{CURL} https://{DOMAIN}", [site.city], host=site.client)
        until(lambda: "Problems" not in deployment.run("gslb status"), QUIET_S, "no problems")
        until(lambda: not self._monitor.firing(), QUIET_S, "all alerts are resolved")
