"""This version works with what each recorded one sends, stores and prints.

See tests/recordings/README.md, also for what to do if a test fails.
"""

import contextlib
import hashlib
import json
import sqlite3
import time
from base64 import b64decode

import pytest

import gslb.node.components  # noqa: F401 - declares all shared values
from gslb.common.json_documents import from_json
from gslb.common.report_fields import DECLARED_FIELDS
from gslb.config.files.bundle import verified
from gslb.control.balancing.sessions import records
from gslb.control.certificates.acme.models import SavedOrders
from gslb.control.cluster.sync.outbox import INLINE
from gslb.control.health.models import SavedRegions, SavedServices
from gslb.store import encoding
from gslb.store.directory import StateDirectory
from gslb.store.signatures import Signer
from tests.simulation.bundles import DEPLOY_KEY, config_directory, configuration
from tests.simulation.certificate_authority import served_serial
from tests.simulation.dynamic_updates import txt_records
from tests.simulation.helpers import node_status
from tests.simulation.programs import CLUSTER_KEY
from tests.simulation.recorder import (
    PRIVATE_KEY,
    RECORDED_NODES,
    SIZE,
    Recorder,
    prepare,
    use_fake_key,
)
from tests.simulation.recordings import (
    VERSIONS,
    Recording,
    changed_files,
    fields_of,
    missing_fields,
)
from tests.simulation.trace import IN_BOTH
from tests.support.control.reports import mutated, paths

CLUSTER = "simulated"
DOWNTIME_S = 60
# An edge of 0.4.0 that lacks these keeps its provisional holds, instead of withdrawing them.
RETIRED_VALUES = {"health_changed_ms", "service_uses"}
each_version = pytest.mark.parametrize("version", VERSIONS)


def test_no_recording_has_changed():
    assert {"0.3.0", "0.4.0"} <= set(VERSIONS)
    assert changed_files() == [], "restore these files, and run `make recording` for a new format"


def test_a_later_format_is_recorded_beside_the_earlier_ones(tmp_path):
    folders = [Recording(metrics=[name]).write("1.0.0", tmp_path) for name in "abc"]
    assert [folder.name for folder in folders] == ["1.0.0", "1.0.0+1", "1.0.0+2"]
    assert json.loads((folders[0] / "metrics.json").read_text()) == ["a"]
    assert changed_files(tmp_path) == []

    (folders[0] / "metrics.json").write_text("[]")
    (folders[1] / "state.json").unlink()
    Recording().write("1.0.0", tmp_path)  # this must not approve the changes
    assert changed_files(tmp_path) == ["1.0.0+1/state.json", "1.0.0/metrics.json"]


@each_version
def test_shared_values_are_read_completely(version):
    for name, samples in Recording.read(version).values.items():
        if name in RETIRED_VALUES:
            continue
        field = DECLARED_FIELDS[name]
        for sample in samples:
            result = field.validate(sample)
            assert not result.dropped, name
            # Unknown keys and columns cause no error, but then their content makes no difference.
            for path in paths(sample):
                assert field.validate(mutated(sample, path, [[[]]])) != result, (name, path)


@each_version
def test_heartbeats_values_and_sessions_are_decoded(version):
    stored = {key: b64decode(data) for key, data in Recording.read(version).redis.items()}
    signer = Signer(CLUSTER, [CLUSTER_KEY])

    def entry(text):
        return next((key, data) for key, data in stored.items() if text in f"{key}\n")

    heartbeat = encoding.decode_heartbeat(entry("edge-1\n")[1], "edge-1", signer)
    assert heartbeat.inline and heartbeat.inline.keys() <= INLINE.keys()
    assert heartbeat.versions.keys() <= set(
        map(encoding.value_id, {*DECLARED_FIELDS, *RETIRED_VALUES})
    )
    key = encoding.ValueKey("edge-1", heartbeat.incarnation, "summary")
    _, summary = encoding.decode_value(entry("#summary")[1], key, signer, must_be_signed=True)
    assert summary["version"] == version.partition("+")[0]

    name, data = entry(":session:")
    assert records.decode(data, *name.split(":")[-2:], signer, now=0).region == "dublin"


def test_saved_rows_may_have_the_columns_of_a_later_version():
    addresses = [["dublin", "192.0.2.1", "new"]]
    assert from_json(SavedRegions, {"region_addresses": addresses}).region_addresses
    assert from_json(SavedServices, {"service_addresses": addresses}).service_addresses
    assert from_json(SavedOrders, {"attempts": {"example.com": [1, 2, 3, 4, "new"]}}).attempts


@each_version
def test_the_bundle_is_verified_and_unpacked(version):
    data = "\n".join(Recording.read(version).bundle).encode()
    assert "gslb.yaml" in verified(data, [DEPLOY_KEY.public], CLUSTER).unpack()


def write_state(node, files):
    with contextlib.closing(StateDirectory(node.state_directory, node.host.name)) as directory:
        for file, content in files.items():
            if file.endswith(".db"):
                with contextlib.closing(sqlite3.connect(directory.path / file)) as database:
                    database.executescript("\n".join(content))
            else:
                # Not with `save`, so that a change of the header is noticed, too.
                body = json.dumps(content)
                header = f"gslb-state 1 {hashlib.sha256(body.encode()).hexdigest()}"
                (directory.path / file).touch(0o600)
                (directory.path / file).write_text(f"{header}\n{body}")


@each_version
def test_nodes_continue_with_the_state_and_the_configuration(new_cluster, monkeypatch, version):
    """Without Redis, all that they know comes from their files."""
    text = json.dumps(vars(Recording.read(version)))
    recording = Recording(**json.loads(text.replace(PRIVATE_KEY, json.dumps(use_fake_key())[1:-1])))
    state = recording.state
    cluster = new_cluster(**SIZE)
    prepare(cluster)
    keys = config_directory(cluster) / "dnssec"
    keys.mkdir()
    for name, content in recording.dnssec.items():
        (keys / name).touch(0o600)
        (keys / name).write_text(content)
    for name, files in state.items():
        write_state(cluster.nodes[name], files)
    loaded = set()
    load = StateDirectory.load
    monkeypatch.setattr(
        StateDirectory, "load", lambda self, name: loaded.add(name) or load(self, name)
    )
    cluster.wait(state["edge-1"]["alerts"]["clock"]["unix_s"] + DOWNTIME_S - time.time())
    started_unix_s = time.time()
    cluster.start(*cluster.servers, *RECORDED_NODES)
    cluster.wait(6)

    assert {name for files in state.values() for name in files if "." not in name} <= loaded
    for name in RECORDED_NODES:
        assert not cluster.logged(name, "corrupt")
        active = state[name]["configuration"]["confirmed"]["version"]
        assert configuration(cluster, name)["version"] == active
    assert "mumbai" in [override["target"] for override in node_status(cluster)["overrides"]]
    assert [silence["rule"] for silence in cluster.api("/alerts")["silences"]] == ["latency"]
    assert txt_records("edge-1") == ["a record"]
    assert [row["name"] for row in cluster.api("/claims")["names"]] == [IN_BOTH]
    assert served_serial(cluster, "dublin")
    assert "new" in [row["server_id"] for row in cluster.api("/servers", on="dublin")["servers"]]
    assert min(event["at"] for event in cluster.api("/events")["events"]) < started_unix_s


def test_what_earlier_versions_and_scripts_read_is_still_there(new_cluster):
    recorder = Recorder(new_cluster(**SIZE))
    current = recorder.record()
    assert VERSIONS
    for version in VERSIONS:
        old = Recording.read(version)
        lost = {
            f"gslb {command}": missing_fields(fields, current.commands.get(command, ()))
            for command, fields in old.commands.items()
        }
        for part in ("values", "state", "responses"):
            for name, content in getattr(old, part).items():
                now = getattr(current, part).get(name)
                lost[f"{part} {name}"] = missing_fields(fields_of(content), fields_of(now))
        lost |= {f"values {name}": [] for name in RETIRED_VALUES}
        keys = old.redis.keys() - current.redis.keys()
        lost["keys in Redis"] = sorted(
            k for k in keys if k.rpartition("#")[2] not in RETIRED_VALUES
        )
        metrics = [set(line.split()) for line in current.metrics]
        lost["metrics"] = [
            line for line in old.metrics if not any(set(line.split()) <= now for now in metrics)
        ]
        assert {name: fields for name, fields in lost.items() if fields} == {}, version

        # The commands also understand the nodes of that version.
        for name, documents in old.responses.items():
            for document in documents:
                from_json(recorder.response_types[name], document)
