"""What may go into a bundle."""

import random
from pathlib import Path

import pytest

from gslb.config.files.bundle import PACKED_BYTES_MAX
from gslb.config.files.bundle_texts import packed_for_bundle
from gslb.config.files.texts import ConfigTexts
from gslb.errors import ConfigError


def pack(texts):
    return packed_for_bundle(ConfigTexts(Path("config"), texts))


@pytest.mark.parametrize(
    "url",
    [
        "redis://:hunter2@10.0.0.5:6379/0",
        "rediss://gslb:hunter2@10.0.0.5",
        "unix:///run/redis.sock?password=hunter2",
        "redis+sentinel://a,b/main?ssl=true&sentinel_password=hunter2",
    ],
)
def test_a_password_in_a_url_is_refused_without_showing_it(url):
    with pytest.raises(ConfigError, match=r"config/gslb\.yaml:2: .*\{file: path\}") as error:
        pack({"gslb.yaml": f'cluster: test\nstate: {{redis: ["{url}"]}}\n'.encode()})
    assert "hunter2" not in str(error.value)


@pytest.mark.parametrize(
    "line",
    [
        b"redis: [redis://10.0.0.5:6379/0, {file: redis.url}]",
        b"{webhook: 'http://[::1]:80/', to: ops@example.com}",
        b"command: [sh, -c, 'psql postgres://gslb:$PASSWORD@db']",
    ],
)
def test_a_url_without_a_password_is_allowed(line):
    assert pack({"gslb.yaml": line})


def test_a_file_outside_the_directory_is_refused():
    with pytest.raises(ConfigError, match="outside config"):
        pack({"gslb.yaml": b"", "../zones/example.zone": b""})


@pytest.mark.slow
def test_200_000_records_fit_but_incompressible_megabytes_do_not():
    chance = random.Random(1)
    records = (
        f"h{chance.getrandbits(48):x} A 10.{number >> 16}.{number >> 8 & 255}.{number & 255}\n"
        for number in range(200_000)
    )
    assert len(pack({"example.zone": "".join(records).encode()})) < PACKED_BYTES_MAX * 0.6
    with pytest.raises(ConfigError, match="too large for a bundle"):
        pack({"example.zone": chance.randbytes(PACKED_BYTES_MAX * 3 // 4).hex().encode()})
