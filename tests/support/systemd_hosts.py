"""Hosts of a `Network` that run a real systemd, with gslb installed in /opt/gslb as docs/deploy.md describes.

Each is a container. Its root is an overlay of this machine's, so it can change any file, and nothing remains. It boots
only the journal. `ssh` and `scp` for these hosts are small scripts, and the user there is root.
"""

from __future__ import annotations

import compileall
import contextlib
import os
import shlex
import signal
import subprocess
import sys
import sysconfig
from collections.abc import Iterable
from pathlib import Path
from typing import Self

from tests.support.needs import own_cgroup
from tests.support.network import Network
from tests.support.sandbox import ROOT, until
from tests.support.small_geo import small_geo

BOOT_S = 30.0
HOME = "/srv/operator"

# Runs in the new namespaces. The units hide home directories and /tmp, so Python and gslb are mounted below /opt.
_BOOT = r"""
set -eu
mount -t tmpfs tmpfs "$LAYERS"
cd "$LAYERS"
mkdir upper work root
mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=work root
cd root
share() { mkdir -p "$2"; mount --bind -o ro "$1" "$2"; }

mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
for name in dev run tmp opt etc/systemd; do mount -t tmpfs -o mode=755 tmpfs $name; done
chmod 1777 tmp
for name in null zero full random urandom tty; do cp -a /dev/$name dev/; done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
mount -t tmpfs tmpfs dev/shm
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
for name in system-generators system/sysinit.target.wants system/multi-user.target.wants \
    system/sockets.target.wants system/timers.target.wants system/local-fs.target.wants system/getty.target.wants; do
    [ ! -d usr/lib/systemd/$name ] || mount -t tmpfs tmpfs usr/lib/systemd/$name
done
mkdir -p etc/systemd/system/sysinit.target.wants etc/gslb ".$HOME"
rm -r etc/gslb
ln -s /usr/lib/systemd/system/systemd-journald.service etc/systemd/system/sysinit.target.wants/
printf '[Manager]\nDefaultEnvironment=SSL_CERT_FILE=/opt/trusted.pem LD_LIBRARY_PATH=/opt/python/lib\n' \
    > etc/systemd/system.conf
printf '[Journal]\nStorage=volatile\nReadKMsg=no\nAudit=no\n' > etc/systemd/journald.conf
rm -f etc/resolv.conf etc/hostname etc/machine-id
cat /etc/resolv.conf > etc/resolv.conf
echo "$NAME" > etc/hostname
tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
install -m 644 "$TRUSTED" opt/trusted.pem

for name in gslb deploy; do share "$SOURCE/$name" opt/source/$name; done
install -D -m 644 "$GEO" opt/source/data/gslb-geo.mmdb
share "$PACKAGES" opt/packages
prefix=/usr
[ "$PYTHON_PREFIX" = /usr ] || { prefix=/opt/python; share "$PYTHON_PREFIX" opt/python; }
mkdir -p opt/gslb/bin opt/gslb/lib/$PYTHON/site-packages
echo "home = $prefix/bin" > opt/gslb/pyvenv.cfg
printf '/opt/source\n/opt/packages\n' > opt/gslb/lib/$PYTHON/site-packages/gslb.pth
ln -s $prefix/bin/$PYTHON opt/gslb/bin/python3
printf '#!/opt/gslb/bin/python3\nfrom gslb.cli.main import main\nmain()\n' > opt/gslb/bin/gslb
printf '#!/bin/sh\nexec "$@"\n' > opt/gslb/bin/sudo
chmod 755 opt/gslb/bin/gslb opt/gslb/bin/sudo

pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
exec env -i container=gslb-test /lib/systemd/systemd --unit=multi-user.target
"""
_SSH = f"""#!/bin/sh
[ "$1" != -t ] || shift
pid=$(cat "$(dirname "$0")/$1.pid") || exit 255
shift
exec nsenter --target "$pid" --all env -i HOME={HOME} PATH=/opt/gslb/bin:/usr/sbin:/usr/bin \\
    LD_LIBRARY_PATH=/opt/python/lib sh -c "cd && $*"
"""
_SCP = f"""#!/bin/sh
pid=$(cat "$(dirname "$0")/${{3%:}}.pid") || exit 255
exec cp "$1" "$2" "/proc/$pid/root{HOME}"
"""


class SystemdHosts:
    """`with SystemdHosts(network, ["edge-1"], trusted) as hosts: hosts.ssh("edge-1", "systemctl status")`

    `programs` is a folder for PATH with `ssh [-t] ADDRESS COMMAND` and `scp -r FOLDER ADDRESS:`.
    """

    def __init__(self, network: Network, names: Iterable[str], trusted: Path) -> None:
        """`trusted`: a PEM file of the certificate authorities that the services trust."""
        self._network = network
        self._names = tuple(names)
        self._trusted = trusted
        self._cgroup = own_cgroup() / network.namespace("hosts")
        self._stack = contextlib.ExitStack()
        self.programs = network.folder / "programs"

    def __enter__(self) -> Self:
        compileall.compile_dir(ROOT / "gslb", quiet=2)  # the hosts can't write there
        self.programs.mkdir()
        for name, text in {"ssh": _SSH, "scp": _SCP}.items():
            (self.programs / name).write_text(text)
            (self.programs / name).chmod(0o755)
        with contextlib.ExitStack() as stack:
            self._cgroup.mkdir()
            stack.callback(self._remove_cgroups)
            for name in self._names:
                self._boot(name, stack)
            for name in self._names:
                until(lambda name=name: self._has_booted(name), BOOT_S, f"{name} has booted")
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def ssh(self, name: str, command: str) -> subprocess.CompletedProcess[str]:
        arguments = [self.programs / "ssh", self._network.addresses[name], command]
        return subprocess.run(arguments, capture_output=True, text=True, check=False)

    def logs(self) -> str:
        """The end of each journal, for a test that fails."""
        command = "journalctl --no-pager --lines=60"
        return "\n".join(f"--- {name}\n{self.ssh(name, command).stdout}" for name in self._names)

    def _boot(self, name: str, stack: contextlib.ExitStack) -> None:
        layers = self._network.folder / f"{name}-layers"
        layers.mkdir()
        (self._cgroup / name).mkdir()
        environment = {
            "NAME": name,
            "HOME": HOME,
            "LAYERS": str(layers),
            "TRUSTED": str(self._trusted),
            "SOURCE": str(ROOT),
            "GEO": str(small_geo()),
            "PACKAGES": sysconfig.get_path("purelib"),
            "PYTHON_PREFIX": sys.base_prefix,
            "PYTHON": f"python{sysconfig.get_python_version()}",
        }
        # `ip netns exec` hides the cgroups, so the process joins its own before. The host dies with the test.
        join = f'echo $$ > {shlex.quote(str(self._cgroup / name))}/cgroup.procs && exec "$@"'
        command = ["sh", "-c", join, "sh", "setpriv", "--pdeathsig", "KILL"]
        command += ["ip", "netns", "exec", self._network.namespace(name)]
        command += ["unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--kill-child"]
        with (self._network.folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(
                [*command, "sh", "-c", _BOOT],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=os.environ | environment,
                start_new_session=True,
                umask=0o022,
            )
        stack.callback(process.wait)
        stack.callback(process.send_signal, signal.SIGKILL)

    def _has_booted(self, name: str) -> bool:
        """Commands enter the namespaces of systemd, which it has once it is in this cgroup."""
        for pid in (self._cgroup / name / "init.scope/cgroup.procs").read_text().split():
            if pid != "0" and Path("/proc", pid, "comm").read_text() == "systemd\n":
                (self.programs / f"{self._network.addresses[name]}.pid").write_text(pid)
                return self.ssh(name, "systemctl is-active multi-user.target").returncode == 0
        return False

    def _remove_cgroups(self) -> None:
        events = self._cgroup / "cgroup.events"
        until(lambda: "populated 0" in events.read_text(), BOOT_S, "the hosts have stopped")
        for folder, _, _ in os.walk(self._cgroup, topdown=False):
            Path(folder).rmdir()
