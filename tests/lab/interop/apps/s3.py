"""boto3 with SeaweedFS, which verifies signatures. They cover the host, so a redirect breaks them."""

import contextlib
import hashlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

from tests.lab.interop.apps.application import DEBIAN_PYTHON, Application, Entry
from tests.support.clusters.default_cluster import Site, program, wait_for_port
from tests.support.clusters.sandbox import free_port, until

ACCESS_KEY = "tester"
SECRET_KEY = "a secret of this test"
KEYS = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
CLIENT = Path(__file__).with_name("s3_client.py")


@contextlib.contextmanager
def server(site: Site, folder: Path) -> Iterator[int]:
    identity = {
        "name": "tester",
        "credentials": [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}],
    }
    (folder / "s3.json").write_text(
        json.dumps({"identities": [identity | {"actions": ["Admin", "Read", "Write"]}]})
    )
    port = free_port()
    command = [
        "weed",
        "server",
        f"-dir={folder}",
        f"-ip={site.server_host}",
        "-master.volumeSizeLimitMB=500",
        "-volume.max=100",
        "-master.telemetry=false",
        f"-filer.localSocket={folder}/filer.sock",
        "-s3",
        f"-s3.port={port}",
        f"-s3.config={folder}/s3.json",
        f"-s3.localSocket={folder}/s3.sock",
    ]
    with program(command, folder / "log", cwd=folder):
        wait_for_port(site.server_host, port)
        # SeaweedFS 4.18 fails parallel uploads until it has created a bucket's seven volumes.
        url = f"http://{site.server_host}:{port}"
        (folder / "first").write_bytes(bytes(1_000_000))
        upload = [DEBIAN_PYTHON, CLIENT, url, "upload", "first", folder / "first"]
        subprocess.run(upload, env=KEYS, check=True, stdout=subprocess.DEVNULL)
        until(lambda: len([*folder.glob("files_*.dat")]) >= 7, 60, "the bucket's volumes")
        yield port


def boto3(entry: Entry, *args: str) -> str:
    """Runs a command of s3_client.py."""
    return entry.run(
        DEBIAN_PYTHON, CLIENT, entry.url, *args, AWS_CA_BUNDLE=str(entry.authority), **KEYS
    ).strip()


def digest_of(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


def multipart_upload(entry: Entry) -> None:
    key = entry.folder.name
    digest = entry.random_file("sent", 100_000_000)
    etag = boto3(entry, "upload", key, "sent")
    assert etag.endswith('-12"'), f"not an upload of 12 parts: {etag}"
    boto3(entry, "download", key, "received")
    assert digest_of(entry.folder / "received") == digest


def presigned_links(entry: Entry) -> None:
    def status(url: str, *options: str) -> str:
        curl = "curl", "--silent", "--show-error", "--location", "--cacert", entry.authority
        return entry.run(
            *curl, "--output", "received", "--write-out", "%{http_code}", *options, url
        )

    key = f"{entry.folder.name}/a b+ü.bin"
    digest = entry.random_file("sent", 5_000_000)
    assert (
        code := status(boto3(entry, "presign", key, "put_object"), "--upload-file", "sent")
    ) == "200", code
    link = boto3(entry, "presign", key, "get_object")
    assert (code := status(link)) == "200", (
        f"{code}: {(entry.folder / 'received').read_bytes()[:300]}"
    )
    assert digest_of(entry.folder / "received") == digest
    assert status(link.replace("X-Amz-Expires=3600", "X-Amz-Expires=3601")) == "403", (
        "signatures are not verified"
    )


APPLICATION = Application(
    server,
    {
        "multipart upload and ranged download, 100 MB": multipart_upload,
        "presigned PUT and GET": presigned_links,
    },
)
