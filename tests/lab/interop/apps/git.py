"""git over HTTP, served by git-http-backend in lighttpd."""

import contextlib
import os
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from tests.lab.interop.apps.application import Application, Entry
from tests.support.clusters.default_cluster import Site, program, wait_for_port
from tests.support.clusters.sandbox import free_port

CREDENTIALS = "user:password"
LIGHTTPD = """
server.modules = ("mod_auth", "mod_authn_file", "mod_alias", "mod_setenv", "mod_cgi")
server.bind = "{host}"
server.port = {port}
server.document-root = "{folder}"
server.upload-dirs = ("{folder}")
alias.url = ("/git" => "{backend}")
cgi.assign = ("" => "")
setenv.set-environment = ("GIT_PROJECT_ROOT" => "{folder}", "GIT_HTTP_EXPORT_ALL" => "1")
auth.backend = "plain"
auth.backend.plain.userfile = "{folder}/users"
auth.require = ("/" => ("method" => "basic", "realm" => "git", "require" => "valid-user"))
"""


@contextlib.contextmanager
def server(site: Site, folder: Path) -> Iterator[int]:
    port = free_port()
    subprocess.run(["git", "init", "--quiet", "--bare", folder / "project.git"], check=True)
    backend = (
        subprocess.check_output(["git", "--exec-path"], text=True).strip() + "/git-http-backend"
    )
    (folder / "users").write_text(f"{CREDENTIALS}\n")
    config = folder / "lighttpd.conf"
    config.write_text(
        LIGHTTPD.format(host=site.server_host, port=port, folder=folder, backend=backend)
    )
    with program(["lighttpd", "-D", "-f", config], folder / "log"):
        wait_for_port(site.server_host, port)
        yield port


def push_and_clone(entry: Entry) -> None:
    """git sends a pack of more than 1 MiB in chunks.

    It doesn't push with HTTP/2 here: on a busy machine, libcurl 7.88 then sends 64 KiB twice, also to nginx.
    """
    trace = entry.folder / "trace"
    branch = entry.folder.name
    url = f"{entry.url}/git/project.git".replace("//", f"//{CREDENTIALS}@", 1)
    git = partial(
        entry.run,
        "git",
        "-c",
        "user.name=A",
        "-c",
        "user.email=a@example.com",
        GIT_SSL_CAINFO=str(entry.authority),
        GIT_CONFIG_GLOBAL=os.devnull,
        GIT_CONFIG_NOSYSTEM="1",
        GIT_TRACE_CURL=str(trace),
        GIT_TRACE_CURL_NO_DATA="1",
    )
    git("init", "--initial-branch", branch, "ours")
    for number in range(20):
        entry.random_file(f"ours/{number}", 1_000_000)
    git("-C", "ours", "add", ".")
    git("-C", "ours", "commit", "--message", "Add files")
    git("-c", "http.version=HTTP/1.1", "-C", "ours", "push", url, branch)
    assert "Send header: Transfer-Encoding: chunked" in trace.read_text(), (
        "the push was not chunked"
    )
    for version, clone in {"HTTP/1.1": "first", "HTTP/2": "second"}.items():
        trace.unlink()
        git(
            "-c",
            f"http.version={version}",
            "clone",
            "--single-branch",
            "--branch",
            branch,
            url,
            clone,
        )
        assert f"Recv header: {version} 200" in trace.read_text(), (
            f"the clone did not use {version}"
        )
        git("-C", clone, "fsck", "--full")
        assert git("-C", clone, "rev-parse", "HEAD") == git("-C", "ours", "rev-parse", "HEAD")


APPLICATION = Application(
    server, {"with a password: push 20 MB, clone with h1 and h2": push_and_clone}
)
