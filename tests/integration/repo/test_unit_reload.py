"""The check that the systemd units run before a reload."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.config.config_files import FILES, changed, write
from tests.support.tls.certificates import Authority

UNITS = Path(__file__).resolve().parents[3] / "deploy/systemd"
NAME = "gslb-region@west.service"


def check_of(role):
    return re.search("(?m)^ExecReload=(.*)", (UNITS / f"gslb-{role}@.service").read_text())[1]


@pytest.mark.needs("namespaces", "unshare", "mount")
def test_the_check_before_a_reload_finds_credentials_that_only_the_main_process_has_mounted(
    tmp_path,
):
    issued = Authority(tmp_path / "keys").issue("*.example.com")
    pair = "{certificate: $CREDENTIALS_DIRECTORY/c.pem, key: $CREDENTIALS_DIRECTORY/k.pem}"
    listen = f'listen: [{{address: "127.0.0.1:8443", tls: {{certificates: [{pair}]}}}}]'
    west = changed("west.yaml", 'listen: ["127.0.0.1:8101"]', listen)
    write(tmp_path, {**FILES, "west.yaml": west})

    folder = f"/run/credentials/{NAME}"
    script = f"""mount -t tmpfs none /run && mkdir -p {folder} &&
        cp "$1" {folder}/c.pem && cp "$2" {folder}/k.pem && echo ready && read _"""
    main = ["unshare", "--mount", "sh", "-c", script, "-", issued.certificate, issued.key]
    with subprocess.Popen(main, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline() == b"ready\n"
        command = check_of("region")
        for old, new in {
            "%i": "west",
            "%n": NAME,
            "%t": "/run",
            "${MAINPID}": str(process.pid),
            "/opt/gslb/bin/gslb": str(Path(sys.executable).with_name("gslb")),
            "/etc/gslb": str(tmp_path),
        }.items():
            command = command.replace(old, new)
        environment = {"CREDENTIALS_DIRECTORY": folder}
        done = subprocess.run(
            shlex.split(command), env=environment, capture_output=True, text=True, check=False
        )
    assert done.returncode == 0, done.stdout + done.stderr
    assert check_of("edge") == check_of("region")
