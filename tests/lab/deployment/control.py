"""Manual work with a deployment from other shells: a script for each host, and one that injects faults."""

import shlex
import socketserver
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path

from tests.lab.deployment.application import CAPACITY_PER_S
from tests.lab.deployment.clients import Clients, summary
from tests.lab.deployment.deployment import FIREWALL_RULES, Deployment, log
from tests.lab.deployment.monitor import Monitor
from tests.lab.deployment.sites import Site

USAGE = """\
{folder}/on/HOST [COMMAND]       a shell or a command, as with ssh: on/laptop gslb status
{folder}/control loss PERCENT    lose packets between the sites, in each direction
{folder}/control cut SITE SITE   lose all packets between two sites
{folder}/control block SITE WHAT drop `https` or `ipv6` to a region's host, or `all-ipv6` in both directions
{folder}/control heal            end the cuts, the blocks and the loss
{folder}/control round-trip MS   set the distance between all sites
{folder}/control power-off SITE
{folder}/control power-on SITE
{folder}/control load SITE RATE  requests a second from 64 networks near a site; a region serves {capacity}
{folder}/control slow SITE S     the application answers this load after S seconds; its checks pass
{folder}/control errors SITE N   it answers N % of it with 500 instead; 0 ends either fault
{folder}/control requests [S]    what that load has got in the last S seconds (default: 10)
{folder}/control answers         what each edge answers now
{folder}/control alerts          what the webhook has received
{folder}/control down            remove the deployment

SITE: {sites}
HOST: {hosts}"""


class _Handler(BaseHTTPRequestHandler):
    timeout = 10

    def do_POST(self) -> None:
        command = self.rfile.read(int(self.headers["Content-Length"])).decode()
        log(f"control {command}")
        try:
            output = self.server.execute(command.split())
            self.send_response_only(HTTPStatus.OK)
        except (AssertionError, OSError, ValueError) as error:
            output = str(error)
            self.send_response_only(HTTPStatus.BAD_REQUEST)
        self.end_headers()
        self.wfile.write(f"{output}\n".encode())


class ControlServer(socketserver.UnixStreamServer):
    """It has no threads, because a host dies with the thread that has powered it on."""

    def __init__(self, deployment: Deployment, monitor: Monitor, clients: Clients) -> None:
        super().__init__(str(deployment.folder / "control.sock"), _Handler)
        self._deployment = deployment
        self._monitor = monitor
        self._clients = clients
        self._sites = {site.name: site for site in deployment.sites}
        self._deadline_s = 0.0
        self._usage = USAGE.format(
            folder=deployment.folder,
            capacity=CAPACITY_PER_S,
            sites=", ".join(self._sites),
            hosts=", ".join(deployment.network.addresses),
        )

    def serve_for(self, minutes: float) -> None:
        folder = self._deployment.folder
        curl = ["curl", "-s", "--fail-with-body", "--noproxy", "*"]
        curl += ["--unix-socket", self.server_address, "http://localhost/"]
        _write_script(folder / "control", f'{shlex.join(curl)} --data-raw "$*"')
        for host in self._deployment.network.addresses:
            shell = shlex.join(self._deployment.shell(host))
            _write_script(folder / "on" / host, f'{shell} "${{*:-bash}}"')
        log(f"The deployment is up for {minutes:g} minutes, or until Ctrl-C.\n\n{self._usage}\n")

        self._deadline_s = time.monotonic() + 60 * minutes
        while (left_s := self._deadline_s - time.monotonic()) > 0:
            self.timeout = left_s
            self.handle_request()

    def execute(self, words: list[str]) -> str:
        match words:
            case ["loss", percent]:
                self._deployment.set_loss(float(percent))
            case ["cut", one, other] if one in self._sites and other in self._sites:
                self._deployment.cut(self._sites[one], self._sites[other])
            case ["block", site, traffic] if site in self._sites and traffic in FIREWALL_RULES:
                self._deployment.block(self._sites[site], traffic)
            case ["heal"]:
                self._deployment.heal()
            case ["round-trip", round_trip_ms]:
                self._deployment.set_round_trip(int(round_trip_ms))
            case ["power-off", site] if site in self._sites:
                self._deployment.power_off(self._sites[site])
            case ["power-on", site] if site in self._sites:
                self._deployment.power_on(self._sites[site])
            case ["load" | "slow" | "errors" as name, site, amount] if site in self._sites:
                self._change_load(name, self._sites[site], float(amount))
            case ["requests", *seconds] if len(seconds) <= 1:
                since_s = time.monotonic() - float(seconds[0] if seconds else 10)
                return summary(self._clients.finished_since(since_s)) or "no requests"
            case ["answers"]:
                answers = self._monitor.answers_since(time.monotonic() - 1)
                return "\n".join(sorted(set(map(str, answers))))
            case ["alerts"]:
                return "\n".join(map(str, self._monitor.alerts))
            case ["down"]:
                self._deadline_s = 0.0
            case _:
                raise ValueError(self._usage)
        return "done"

    def _change_load(self, name: str, site: Site, amount: float) -> None:
        self._deployment.replace_tutorial_servers()
        if name == "load":
            self._clients.rates = {**self._clients.rates, site: amount}
        elif name == "slow":
            self._deployment.set_application_fault(site, delay_s=amount)
        else:
            self._deployment.set_application_fault(site, error_percent=amount)


def _write_script(path: Path, command: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\nexec {command}\n")
    path.chmod(0o755)
