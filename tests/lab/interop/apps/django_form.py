"""A Django form with its protection against CSRF, in gunicorn. Django reads a body without a length as empty."""

import contextlib
import json
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from tests.lab.interop.apps.application import DEBIAN_PYTHON, Application, Entry
from tests.support.clusters.default_cluster import Site, program, wait_for_port
from tests.support.clusters.sandbox import free_port

TEXT = "Grüße & 100 %"
CHUNKED = "--header", "Transfer-Encoding: chunked"  # in HTTP/2, curl then sends no length


@contextlib.contextmanager
def server(site: Site, folder: Path) -> Iterator[int]:
    port = free_port()
    command = [
        DEBIAN_PYTHON,
        "-B",
        "-m",
        "gunicorn",
        "--bind",
        f"{site.server_host}:{port}",
        "--workers",
        "2",
        "--preload",
        "tests.lab.interop.apps.django_site",
    ]
    with program(command, folder / "log"):
        wait_for_port(site.server_host, port)
        yield port


def submit(entry: Entry, *, options: tuple[str, ...], attachment_bytes: int = 0) -> None:
    curl = partial(
        entry.run,
        "curl",
        "--silent",
        "--show-error",
        "--fail",
        "--cacert",
        entry.authority,
        "--cookie",
        "cookies",
        "--cookie-jar",
        "cookies",
    )
    # Like a browser, submit the form to the URL at which it was found.
    page, _, url = curl(
        "--location", "--write-out", "\n%{url_effective}", f"{entry.url}/"
    ).rpartition("\n")
    token = re.search(r'value="(\w+)"', page)[1]
    option = "--form" if attachment_bytes else "--data-urlencode"
    fields = [option, f"csrfmiddlewaretoken={token}", option, f"text={TEXT}"]
    digest = None
    if attachment_bytes:
        digest = entry.random_file("attachment", attachment_bytes)
        fields += [option, "attachment=@attachment"]
    received = json.loads(curl(*options, *fields, "--referer", url, url))
    assert received == {"text": TEXT, "digest": digest, "secure": True}, received


APPLICATION = Application(
    server,
    {
        "form": partial(submit, options=("--http1.1",)),
        "form, a file of 10 MB": partial(
            submit, options=("--http1.1",), attachment_bytes=10_000_000
        ),
        "chunked form": partial(submit, options=("--http1.1", *CHUNKED)),
        "chunked form, a file of 100 KB": partial(
            submit, options=("--http1.1", *CHUNKED), attachment_bytes=100_000
        ),
        "form without a length, HTTP/2": partial(submit, options=("--http2", *CHUNKED)),
    },
)
