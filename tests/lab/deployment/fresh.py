"""`make -C tests/lab fresh`: runs the README's two commands as a new user would, on a new and minimal Debian.

mmdebstrap builds it from this machine's apt sources, with only git, make, python3 and ca-certificates. Debian's
Python is too old, so it also gets a copy of the one that runs this program. An ordinary user clones HEAD there, and
runs `make demo` and `make test`. It needs root, and nothing but Python's standard library.

The machine has its own mounts and process ids, so nothing of it outlives this program. It shares the network of this
host, from which it gets its packages: stop a running demo first.
"""

import argparse
import contextlib
import json
import os
import re
import shlex
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PACKAGES = "git,make,python3,ca-certificates"
SOURCES = ("/etc/apt/sources.list.d/debian.sources", "/etc/apt/sources.list")
# of this machine, which may know authorities of its own
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
PROXY_VARIABLES = ("http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")
USER, USER_ID = "newcomer", 4242
HOME = f"/home/{USER}"
OTHER_PYTHON = "/opt/python"
EDGES = {"edge-1": (9470, 5300), "edge-2": (9480, 5301)}  # the ports for admin and DNS in regions/
REGION_PORTS = (9471, 9472, 9473)
EU_WEST = socket.inet_aton("192.0.2.10")
LINES_MAX = 10
INSTALL_MAX_S, STEP_MAX_S = 900, 60
RETURN_S = 60  # clients return gradually after an outage
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Machine:
    """A minimal Debian in `root`, where commands run as an ordinary user."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.make = ["make"]

    def build(self, packages: str) -> None:
        sources = next(Path(one) for one in SOURCES if Path(one).exists())
        command = [
            "mmdebstrap",
            "--quiet",
            "--variant=minbase",
            f"--include={packages}",
            "",
            str(self.root),
            "-",
        ]
        subprocess.run(command, input=sources.read_bytes(), check=True)

    def prepare(self) -> None:
        """Adds the user, and what this host knows about its network."""
        for file in (CERTIFICATES, "/etc/resolv.conf", "/etc/hosts"):
            shutil.copyfile(file, f"{self.root}{file}")
        subprocess.run(
            ["chroot", self.root, "useradd", "--create-home", f"--uid={USER_ID}", USER], check=True
        )
        with tempfile.TemporaryDirectory(dir=self.root / "tmp") as folder:
            bundle = Path(folder, "gslb.bundle")
            subprocess.run(
                ["git", "bundle", "create", "--quiet", bundle, "HEAD"], cwd=ROOT, check=True
            )
            Path(folder).chmod(0o755)
            bundle.chmod(0o644)
            inside = f"/{bundle.relative_to(self.root)}"
            clone = self.command(
                "git",
                "-c",
                "advice.detachedHead=false",
                "clone",
                "--quiet",
                inside,
                "gslb",
                cwd=HOME,
            )
            subprocess.run(clone, check=True)

    def add_python(self) -> None:
        """Copies this interpreter, which must bring its own libraries, as those of conda-forge and uv do."""
        prefix, program = sys.base_prefix, os.path.realpath(sys.executable)
        if prefix == "/usr":
            sys.exit(
                "PYTHON must be an interpreter in a folder of its own, such as one from conda-forge or uv"
            )
        shutil.copytree(prefix, f"{self.root}{OTHER_PYTHON}", symlinks=True)
        self.make.append(
            f"PYTHON={OTHER_PYTHON}/{Path(program).relative_to(Path(prefix).resolve())}"
        )
        # conda-forge's looks only where it was installed
        self.make.append("PYTHONTZPATH=/usr/share/zoneinfo")

    def command(self, *words: str, cwd: str = f"{HOME}/gslb") -> list[str]:
        """The command that runs `words` there, as the user."""
        variables = {
            "HOME": HOME,
            "USER": USER,
            "PATH": "/usr/local/bin:/usr/bin:/bin",
            "LANG": "C.UTF-8",
        }
        variables |= {name: os.environ[name] for name in PROXY_VARIABLES if name in os.environ}
        variables["PIP_CERT"] = CERTIFICATES
        if index := package_index():
            variables["PIP_INDEX_URL"] = index
        return [
            "setpriv",
            "--pdeathsig=KILL",
            "chroot",
            f"--userspec={USER}:{USER}",
            str(self.root),
            "env",
            "--ignore-environment",
            "--default-signal",
            f"--chdir={cwd}",
            *(f"{name}={value}" for name, value in variables.items()),
            *words,
        ]

    def mount(self) -> None:
        """Mounts /proc and /dev. The mounts end with this process, whose mount namespace is its own."""
        root = shlex.quote(str(self.root))
        script = f"mount -t proc proc {root}/proc && mount --rbind /dev {root}/dev && mount --rbind /sys {root}/sys"
        subprocess.run(["sh", "-c", script], check=True)


def package_index() -> str:
    """The index that pip on this host is configured for; "" for its default."""
    command = [sys.executable, "-m", "pip", "config", "get", "global.index-url"]
    configured = subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
    return os.environ.get("PIP_INDEX_URL", configured)


@contextlib.contextmanager
def step(what: str) -> Iterator[None]:
    """Prints the time that the block has taken."""
    started = time.monotonic()
    yield
    print(f"{time.monotonic() - started:7.1f} s  {what}", flush=True)


def wait_for(what: str, condition: Callable[[], object], deadline_s: float = STEP_MAX_S) -> None:
    deadline = time.monotonic() + deadline_s
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.1)
    sys.exit(f"FAILED: {what}: not within {deadline_s:g} s")


def api(port: int, path: str, token: str, method: str = "GET") -> dict:
    """Asks a node."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}/v1{path}", method=method)
    request.add_header("Authorization", f"Bearer {token}")
    with HTTP.open(request, timeout=10) as response:
        return json.load(response)


def berlin_gets_eu_west() -> list[bool]:
    """For each edge, whether its DNS answer for a client in Berlin is eu-west."""
    question = b"\x03www\x07example\x03com\x00" + struct.pack("!HH", 1, 1)
    subnet = struct.pack("!HHHBB3B", 8, 7, 1, 24, 0, 141, 20, 0)  # RFC 7871
    edns = b"\x00" + struct.pack("!HHIH", 41, 1232, 0, len(subnet)) + subnet
    found = []
    for _, port in EDGES.values():
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(2)
            client.sendto(
                struct.pack("!6H", 1, 0, 1, 0, 0, 1) + question + edns, ("127.0.0.1", port)
            )
            answer = client.recv(4096)
        if answer[3] & 0xF or answer[6:8] == b"\0\0":
            sys.exit(f"FAILED: DNS at port {port} answers without an address")
        found.append(EU_WEST in answer)
    return found


def processes_of_user() -> list[str]:
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if process.stat().st_uid == USER_ID and (words := (process / "cmdline").read_text()):
                found.append(words.replace("\0", " "))
    return found


def check_cluster(machine: Machine, token: str) -> None:
    admin_ports = [port for port, _ in EDGES.values()]
    with step("all five nodes answer, and each hears the others"):
        ports = [*admin_ports, *REGION_PORTS]
        wait_for(
            "five nodes",
            lambda: all(
                api(port, "/cluster", token)["nodes"] == {"reporting": 5, "expected": 5}
                for port in ports
            ),
        )
        wait_for("Berlin gets eu-west", lambda: all(berlin_gets_eu_west()))

    def eu_west() -> dict:
        return next(
            one
            for one in api(admin_ports[0], "/demo", token)["regions"]
            if one["name"] == "eu-west"
        )

    api(admin_ports[0], "/demo/eu-west/kill", token, "POST")
    wait_for(
        "the failover", lambda: eu_west()["took_s"] is not None and not any(berlin_gets_eu_west())
    )
    print(
        f"{eu_west()['took_s']:7.1f} s  the failover after Kill, as the dashboard shows it",
        flush=True,
    )
    with step("after Start again, eu-west is back"):
        api(admin_ports[0], "/demo/eu-west/start", token, "POST")
        wait_for(
            "Berlin gets eu-west after its start",
            lambda: all(berlin_gets_eu_west()),
            STEP_MAX_S + RETURN_S,
        )
    with step("an override that is sent to edge-1 reaches both edges"):
        gslb = machine.command(".venv/bin/gslb", "override", "force")
        only_edge_1 = ["--node", f"http://127.0.0.1:{admin_ports[0]}"]
        subprocess.run(
            [*gslb, "down", "eu-west", *only_edge_1], check=True, stdout=subprocess.DEVNULL
        )
        wait_for("no edge gives eu-west", lambda: not any(berlin_gets_eu_west()))
    with step("without the override, eu-west is back"):
        subprocess.run(
            [*gslb, "auto", "eu-west", *only_edge_1], check=True, stdout=subprocess.DEVNULL
        )
        wait_for("Berlin gets eu-west again", lambda: all(berlin_gets_eu_west()))


def run_demo(machine: Machine, *, pause: bool) -> None:
    output = machine.root / "demo.out"
    with output.open("w") as file:
        demo = subprocess.Popen(
            machine.command(*machine.make, "demo"),
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            process_group=0,
        )
    with step("make demo, until the dashboard's address is printed"):
        wait_for(
            "make demo",
            lambda: "Ctrl-C" in output.read_text() or demo.poll() is not None,
            INSTALL_MAX_S,
        )
    print(re.sub(r"(?m)^(?=.)", " " * 11 + "| ", output.read_text()), end="", flush=True)
    if demo.poll() is not None:
        sys.exit("FAILED: make demo has ended")
    check_cluster(machine, re.search(r"#token=(\S+)", output.read_text())[1])
    if pause:
        input("The demo is running. Press Enter to go on.")
    with step("Ctrl-C stops the demo"):
        os.killpg(demo.pid, signal.SIGINT)
        demo.wait(STEP_MAX_S)
    if left := processes_of_user():
        sys.exit(f"FAILED: these processes are left: {left}")
    if len(output.read_text().splitlines()) > LINES_MAX:
        sys.exit(
            f"FAILED: make demo has printed more than {LINES_MAX} lines:\n{output.read_text()}"
        )


def run_tests(machine: Machine) -> None:
    with step("make test, with its installation"):
        code = subprocess.run(
            machine.command(*machine.make, "test"), stdin=subprocess.DEVNULL, check=False
        ).returncode
    if code != 0:
        sys.exit("FAILED: make test")


def check(root: Path, options: argparse.Namespace) -> None:
    """All steps; this runs in the new namespaces."""
    machine = Machine(root)
    with step(f"a minimal Debian with {options.packages}"):
        if options.base and (options.base / "etc/debian_version").exists():
            subprocess.run(["cp", "--archive", options.base, root], check=True)
        else:
            machine.build(options.packages)
            if options.base:
                subprocess.run(
                    ["cp", "--archive", "--no-target-directory", root, options.base], check=True
                )
    machine.mount()
    machine.prepare()
    machine.add_python()
    if options.only != "test":
        run_demo(machine, pause=options.pause)
    if options.only != "demo":
        run_tests(machine)
    print("Passed.")


def main() -> int:
    parser = argparse.ArgumentParser(
        prog='make -C tests/lab fresh FRESH="…"', description=__doc__.partition("\n")[0]
    )
    parser.add_argument("--only", choices=("demo", "test"), help="run only one of the two commands")
    parser.add_argument(
        "--base", type=Path, help="keep the new Debian in this folder, or take it from there"
    )
    parser.add_argument(
        "--pause", action="store_true", help="wait for Enter while the demo runs, to look at it"
    )
    parser.add_argument("--packages", default=PACKAGES, help="of the new Debian: %(default)s")
    parser.add_argument("--root", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.root:
        check(options.root, options)
        return 0
    if os.geteuid() != 0:
        sys.exit("make -C tests/lab fresh needs root, to build and enter the machine")
    # The folder is removed outside the mount namespace, where /dev isn't mounted in it.
    with tempfile.TemporaryDirectory(prefix="gslb-fresh-") as folder:
        namespaces = [
            "unshare",
            "--mount",
            "--propagation=private",
            "--pid",
            "--kill-child",
            "--mount-proc",
        ]
        # process 1 must collect orphans, which a shell does
        init = ["bash", "-c", '"$@"; exit', "init"]
        again = [
            sys.executable,
            "-m",
            "tests.lab.deployment.fresh",
            *sys.argv[1:],
            "--root",
            f"{folder}/root",
        ]
        return subprocess.run([*namespaces, *init, *again], check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
