"""With what a node starts: here, after its region was renamed."""

import pytest

from gslb.config.files.zone_cache import ZoneCache
from gslb.control.rollout.start_config import Starter
from gslb.errors import StateLocked
from gslb.runtime.context import CommandLineSettings, NodeOptions
from gslb.runtime.handover import Inherited
from tests.support.config_files import CLUSTER, EAST, FILES, write


def test_a_region_keeps_its_state_when_it_starts_by_its_new_name(tmp_path):
    def start(name):
        line = CommandLineSettings(state_directory=tmp_path / "state")
        options = NodeOptions(
            role="region",
            name=name,
            node_id="host",
            config_directory=tmp_path,
            command_line=line,
            environment={},
            zones=ZoneCache(None),
        )
        return Starter(options).choose(Inherited())

    write(tmp_path, FILES)
    old = start("east").directory
    secret = old.session_secret()
    renamed = EAST.replace("region: east", "region: ohio\nwas: east")
    write(tmp_path, {"gslb.yaml": CLUSTER.replace("east", "ohio"), "east.yaml": renamed})
    with pytest.raises(StateLocked, match="is east-host running already"):
        start("ohio")
    old.close()
    by_old_name = start("east")
    assert by_old_name.directory.session_secret() == secret
    by_old_name.directory.close()
    assert start("ohio").directory.session_secret() == secret
