"""Runs the commands of docs/tutorials/tutorial.md in a deployment: as they are written, or adapted to its sites."""

import re
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from tests.lab.deployment.deployment import Deployment, log
from tests.lab.deployment.sites import Site
from tests.support.clusters.sandbox import ROOT
from tests.support.config.config_file import ConfigFile
from tests.support.hosts.network import ipv6_of

PAGE = ROOT / "docs/tutorials/tutorial.md"
CONSOLE = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# A reader repeats these until they show the result. All other commands must succeed at once.
QUERY = re.compile(r"curl |dig |gslb zone delegation |gslb status")
HOST_OPTIONS = re.compile(r"--edge .*:8000")
RECORD = re.compile(r"^\S+ +3600 IN .*\n", re.MULTILINE)
ALERTS = re.compile(r"--alerts \S+")


@dataclass(frozen=True)
class Step:
    """A command, and the lines that the page shows below it."""

    command: str
    shown: tuple[str, ...] = ()

    def at(self, site: Site) -> Step:
        """The same for each host of another region than Frankfurt."""
        command = self.command.replace("frankfurt", site.name).replace("Frankfurt", site.city)
        addresses = site.region_hosts.values()
        return Step(" && ".join(command.replace("192.0.2.80", one) for one in addresses))


def steps(text: str) -> list[Step]:
    found = []
    for block in CONSOLE.findall(text.replace("\\\n", "")):
        for part in block.removeprefix("$ ").split("\n$ "):
            command, *shown = part.splitlines()
            found.append(Step(command, tuple(shown)))
    return found


def step_with(text: str) -> Step:
    """The first command of the page that has this text."""
    for step in steps(PAGE.read_text()):
        if text in step.command:
            return step
    raise AssertionError(f"no command in {PAGE.name} has {text!r}")


class Reader:
    """Somebody who follows the page."""

    def __init__(
        self, deployment: Deployment, *, canary: bool = True, spillover: str | None = None
    ) -> None:
        self._deployment = deployment
        self._canary = canary
        self._spillover = spillover

    def follow(self, steps: Iterable[Step]) -> None:
        for step in steps:
            started = time.monotonic()
            self._type(step)
            log(f"{time.monotonic() - started:5.1f} s  {step.command[:100]}")

    def set_up(self, webhook_url: str, sites: Sequence[Site]) -> None:
        """Follows the page until all hosts run, with these sites."""
        deployment = self._deployment
        self.describe(webhook_url, sites, sites)
        if deployment.has_systemd:
            self.follow(step_with("http.server").at(site) for site in sites)
            self.follow([step_with("gslb hosts install")])
            return
        for site in sites:
            deployment.start_application(site)
        for host in deployment.nodes:
            deployment.hosts.power_on(host)

    def describe(self, webhook_url: str, sites: Sequence[Site], regions: Sequence[Site]) -> None:
        """Writes the configuration, and delegates the name. Each of the `sites` has an edge."""
        deployment = self._deployment
        options = []
        for site in sites:
            edge, region = (
                f"{address},{ipv6_of(address)}" if deployment.dual_stack else address
                for address in (site.edge_address, site.region_address)
            )
            options.append(f"--edge {edge}")
            if site in regions:
                options.append(f'--region "{site.city}" {region} 127.0.0.1:8000')
            if site.second_address:
                options.append(f"--host {site.name} {site.second_address}")
        init = HOST_OPTIONS.sub(" ".join(options), step_with("gslb init").command)
        init = ALERTS.sub(f"--alerts {webhook_url}", init)
        self.follow([Step(init), step_with("cd ")])

        if not deployment.is_small:  # otherwise the default depends on the cores of this machine
            self._edit("gslb.yaml", "\nedge:\n", "\nedge:\n  workers: 2\n")
            for site in regions:
                self._edit(f"{site.name}.yaml", "\n  pools:", "\n  workers: 2\n  pools:")

    def _type(self, step: Step) -> None:
        if step.command.startswith("gslb init"):
            self._init(step)
        elif step.command.startswith("cd "):
            self._deployment.working_directory /= step.command.removeprefix("cd ")
        elif QUERY.match(step.command):
            self._deployment.wait_for(step.command, step.shown)
        else:
            self._deployment.run(step.command, step.shown)

    def _init(self, step: Step) -> None:
        command = f"{step.command} --acme-directory {self._deployment.pebble.url}"
        if self._spillover is not None:
            command += f" --spillover {self._spillover}"
        output = self._deployment.run(command, step.shown)
        self._deployment.delegate("".join(RECORD.findall(output)))
        if not self._canary:
            self._edit("gslb.yaml", "canary: 20s", "canary: 0s")

    def _edit(self, name: str, old: str, new: str) -> None:
        """Changes a file. The layout stays, since the page appends a line."""
        ConfigFile(self._deployment.cluster / "config" / name).replace_text(old, new)
