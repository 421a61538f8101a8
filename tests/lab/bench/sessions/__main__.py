"""Counts the log-ins that customers of a shop lose, whatever happens to servers and regions.

Run it with `make -C tests/lab sessions`.

The exit code is 1 if a customer lost a log-in although the session's server was alive, if one was lost more than once
with its server (twice with `failback: immediate`), or if one was lost that was in a store that all servers share.
"""

from __future__ import annotations

import argparse
import sys
import time

from gslb.cli.options import exit_on_signals
from tests.lab.bench.sessions import report
from tests.lab.bench.sessions.events import EVENTS
from tests.lab.bench.sessions.measure import play, say

REDIS = {"up": (True,), "gone": (False,), "both": (True, False)}


def main() -> int:
    """Runs, prints, and returns the exit code."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--only", default=",".join(EVENTS), help="comma-separated of: %(default)s")
    parser.add_argument(
        "--customers", type=int, default=40, help="for each way and kind of sessions (%(default)s)"
    )
    parser.add_argument(
        "--redis", choices=REDIS, default="both", help="the Redis servers of gslb (%(default)s)"
    )
    parser.add_argument(
        "--http2", action="store_true", help="customers speak HTTP/2, and share their connections"
    )
    parser.add_argument("--json", action="store_true", help="print JSON with every figure")
    parser.add_argument(
        "--docs", action="store_true", help="renew the table in docs/howto/sessions.md, too"
    )
    args = parser.parse_args()
    keys = args.only.split(",")
    if args.docs and (args.http2 or args.redis != "both" or len(keys) < len(EVENTS)):
        parser.error("--docs needs all events, with Redis and without, over HTTP/1.1")
    if unknown := set(keys) - EVENTS.keys():
        parser.error(f"unknown: {', '.join(sorted(unknown))}; known: {', '.join(EVENTS)}")
    started = time.monotonic()
    rows = list(play(keys, args.customers, REDIS[args.redis], http2=args.http2))
    say(f"took {time.monotonic() - started:.0f} s")
    sys.stdout.write(
        (report.as_json(rows) if args.json else report.as_markdown(rows, 2 * args.customers)) + "\n"
    )
    if args.docs:
        report.renew_page(rows, 2 * args.customers)
    return int(any(row.broken() for row in rows))


if __name__ == "__main__":
    with exit_on_signals():
        sys.exit(main())
