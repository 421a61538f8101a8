"""`workers: auto` stays within the limits of a container on a large host."""

import pytest

from gslb.runtime import host_limits

V1 = "4:memory:/docker/abc\n2:cpu,cpuacct:/docker/abc\n0::/\n"
V2 = "0::/pod/container\n"


def v1_cpu(quota_us):
    return {"cpu/cpu.cfs_quota_us": quota_us, "cpu/cpu.cfs_period_us": 100_000}


def v1_memory(limit_bytes):
    return {
        "memory/memory.limit_in_bytes": limit_bytes,
        "memory/memory.usage_in_bytes": 0,
        "memory/memory.stat": "total_inactive_file 0",
    }


def v2_memory(limit_bytes):
    return {
        "pod/memory.max": limit_bytes,
        "pod/memory.current": 0,
        "pod/memory.stat": "inactive_file 0",
    }


@pytest.mark.parametrize(
    ("groups", "files", "workers"),
    [
        (V2, {"pod/container/cpu.max": "max 100000"} | v2_memory("max"), 64),
        (V2, {"pod/container/cpu.max": "150000 100000"}, 2),
        (V2, {"pod/container/cpu.max": "800000 100000", "pod/cpu.max": "10000 100000"}, 1),
        (V2, v2_memory(1 << 30), 7),
        (V2, v2_memory(100 << 20), 1),
        (V1, v1_cpu(-1) | v1_memory(9_223_372_036_854_771_712), 64),
        (V1, v1_cpu(400_000), 4),
        (V1, v1_memory(512 << 20), 3),
    ],
)
def test_the_tightest_limit_decides(tmp_path, monkeypatch, groups, files, workers):
    for name, value in (files | {"self/cgroup": groups}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(str(value))
    monkeypatch.setattr(host_limits, "PROC", tmp_path)
    monkeypatch.setattr(host_limits, "CGROUPS", tmp_path)
    monkeypatch.setattr("os.sched_getaffinity", lambda _: set(range(64)))
    assert host_limits.affordable_workers() == workers
