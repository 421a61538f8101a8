"""Structured logs: one line a record whatever it holds, in both forms."""

import io
import json
import logging
import subprocess
import sys
import warnings
from datetime import datetime

from hypothesis import given
from hypothesis import strategies as st

from gslb.common import logs
from gslb.common.logs import JsonFormatter, TextFormatter

AT = 1_700_000_000.5  # 2023-11-14 22:13:20 UTC


def record(
    message="region %s is down",
    *args,
    name="gslb.control",
    level=logging.INFO,
    exc_info=None,
    **extra,
):
    log_record = logging.makeLogRecord(
        {
            "name": name,
            "levelno": level,
            "levelname": logging.getLevelName(level),
            "msg": message,
            "args": args,
            "exc_info": exc_info,
            **extra,
        }
    )
    log_record.created = AT
    return log_record


def text(*args, **more):
    return TextFormatter().format(record(*args, **more))


def parsed(*args, **more):
    line = JsonFormatter("edge-1").format(record(*args, **more))
    assert "\n" not in line
    return json.loads(line)


def test_text_reads_like_a_sentence():
    assert text("region %s is %s", "eu-west", "down", reason="3 of 3 views: down", pid=7) == (
        '2023-11-14T22:13:20Z INFO control region eu-west is down reason="3 of 3 views: down" pid=7'
    )


def test_json_has_every_fact_as_a_member():
    facts = {
        "reason": "no route",
        "age_s": 1.5,
        "ok": True,
        "nothing": None,
        "node": "extra",
        "nan": float("nan"),
    }
    entry = parsed("region %s is down", "eu-west", **facts)
    assert datetime.fromisoformat(entry.pop("ts")).timestamp() == AT
    assert entry.pop("pid") > 0
    assert entry == {
        "level": "info",
        "logger": "gslb.control",
        "node": "edge-1",
        "msg": "region eu-west is down",
        "reason": "no route",
        "age_s": 1.5,
        "ok": True,
        "nothing": None,
        "node_": "extra",
        "nan": "nan",
    }


def test_a_traceback_is_kept():
    try:
        raise ValueError("inner")  # noqa: TRY301 - made to be caught
    except ValueError:
        caught = sys.exc_info()
    assert parsed("failed", exc_info=caught)["exception"].endswith("ValueError: inner")
    assert text("failed", exc_info=caught).splitlines()[-1] == "ValueError: inner"


@given(st.text(), st.text())
def test_no_text_breaks_or_forges_a_line(message, value):
    line = text("%s", message, reason=value)
    assert len(line.splitlines()) == 1
    line.encode()
    assert parsed("%s", message, reason=value)["msg"] == logs._single_line(message)


def test_length_is_bounded():
    assert len(text("%s", "x" * 100_000, reason="y" * 100_000)) < 3 * logs.VALUE_MAX_CHARACTERS


def installed(style, level):
    node_log = logs.NodeLog()
    node_log.configure(style, level, "edge-1")
    logs.install(node_log)


def test_installing_again_replaces_only_our_own(restore_logging, monkeypatch):
    stderr = io.StringIO()
    monkeypatch.setattr(sys, "stderr", stderr)
    others = len(logging.getLogger().handlers)
    installed("json", "info")
    installed("text", "debug")
    assert len(logging.getLogger().handlers) == others + 1
    logging.getLogger("gslb.node").debug("heard")
    logging.getLogger("aiohttp").info("not heard")
    logging.getLogger("aiohttp").warning("heard too")
    lines = stderr.getvalue().splitlines()
    assert [line.split(" ", 1)[1] for line in lines] == [
        "DEBUG node heard",
        "WARNING aiohttp heard too",
    ]


def test_warnings_of_python_are_logged(restore_logging, monkeypatch):
    stderr = io.StringIO()
    monkeypatch.setattr(sys, "stderr", stderr)
    with warnings.catch_warnings():
        warnings.simplefilter("always")
        installed("json", "error")
        warnings.warn("old", stacklevel=1)
        logging.captureWarnings(capture=False)
    assert "old" in json.loads(stderr.getvalue())["msg"]


def test_a_log_that_cannot_be_written_stops_nothing():
    code = (
        "import logging, os; from gslb.common import logs; logs.install(); "
        "os.close(2); logging.getLogger('gslb').error('lost'); print('alive')"
    )
    # Python itself ends with 120 where it can't flush stderr at its end
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.stdout == "alive\n"


def test_a_throttle_allows_one_line_per_key_and_interval():
    throttle = logs.LogThrottle(10.0)
    attempts = [("a", 0.0), ("a", 9.9), ("b", 9.9), ("a", 10.0), ("a", 19.0)]
    allowed = [attempt for attempt in attempts if throttle.allows(*attempt)]
    assert allowed == [("a", 0.0), ("b", 9.9), ("a", 10.0)]


def test_a_throttle_limits_its_keys_and_reuses_those_that_expired():
    throttle = logs.LogThrottle(10.0, keys_max=3)
    for now in (0.0, 10.0):
        assert sum(throttle.allows((now, number), now) for number in range(100)) == 3
    assert len(throttle._logged_at) == 3


def test_a_clock_that_is_set_back_does_not_silence_a_throttle():
    throttle = logs.LogThrottle(10.0)
    assert throttle.allows("a", 5000.0)
    assert throttle.allows("a", 1000.0)
