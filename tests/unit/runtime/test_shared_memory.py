"""The scoreboard is one memory for all processes of a node."""

import os
import subprocess
import sys

from gslb.runtime.shared_memory import PID, Scoreboard

FORK = """
import os
from gslb.runtime.shared_memory import BEATS, PID, Scoreboard
scoreboard = Scoreboard(3, counter_cells=8)
pid = os.fork()
if pid == 0:
    scoreboard.rows[1].enter()
    scoreboard.rows[1].beat()
    scoreboard.rows[1].cells[7] += 5
    os._exit(0)
os.waitpid(pid, 0)
assert scoreboard.rows[1].header[PID] == pid
assert scoreboard.rows[1].header[BEATS] == 1
assert [list(cells) for cells in scoreboard.counters] == [[0] * 8, [0] * 7 + [5], [0] * 8]
"""


def test_rows_are_apart_and_shared_with_a_forked_child():
    """It forks in a new process: that of pytest has threads, whose locks the child would inherit."""
    subprocess.run([sys.executable, "-W", "error", "-c", FORK], check=True)


def test_a_successor_goes_on_in_the_same_row():
    scoreboard = Scoreboard(2, counter_cells=4)
    row = scoreboard.rows[1]
    row.cells[0] += 3
    row.enter()
    row.cells[0] += 1
    assert row.cells[0] == 4
    assert row.header[PID] == os.getpid()
