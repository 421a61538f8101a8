"""``gslb status`` for the whole cluster: asks a node, and prints its screen once or repeatedly."""

import contextlib
import time
from collections.abc import Mapping
from functools import partial

from rich.text import Text
lazy from rich.live import Live

from gslb.admin.access_file import AdminUrl
from gslb.cli import render
from gslb.cli.answers import (
    EXIT_ERROR,
    EXIT_FAILURE,
    EXIT_OK,
    formatting,
    request_first,
    show,
)
from gslb.cli.layout import columns
from gslb.cli.options import exit_on_signals
from gslb.cli.status_screen import LINES_MAX, WARNING, StatusScreen, change_key
from gslb.cli.terminal import new_console
from gslb.control.status.cluster_responses import ClusterResponse

FOLLOW_S = 2.0  # the refresh interval of --follow
WIDTH_MAX = 120
HEIGHT_MIN = 20
NO_STATUS = "No node responds with the status, so the state of the cluster is unknown."

_console = new_console()


def show_cluster(
    urls: Mapping[str, AdminUrl], *, follow: bool, show_all: bool, as_json: bool
) -> int:
    """Show the status that the first node returns, and return the exit code."""
    if follow:
        with exit_on_signals():
            return _follow(urls, show_all=show_all, as_json=as_json)
    responses = request_first(urls, "/cluster", ClusterResponse)
    cluster = next(iter(responses.received.values()), None)
    if cluster is None:
        if not all(failure.is_stopped_here for failure in responses.failures.values()):
            render.console.print(NO_STATUS)
        render.print_failures(responses)
        return EXIT_ERROR
    show(
        cluster,
        lambda _: _console.print(_screen(cluster, show_all=show_all)),
        as_json=as_json,
    )
    return EXIT_OK if cluster.ok else EXIT_FAILURE


def _print(text: Text, _: object) -> None:
    _console.print(text, end="\n\n")


def _screen(cluster: ClusterResponse, *, show_all: bool = False) -> Text:
    """Render the status for the current size of the terminal."""
    height = LINES_MAX
    if _console.is_terminal:
        height = max(HEIGHT_MIN, min(LINES_MAX, _console.height - 1))
    lines = StatusScreen(cluster, min(columns(), WIDTH_MAX), height).lines(show_all=show_all)
    return Text("\n").join(Text.assemble((styled, style), rest) for style, styled, rest in lines)


def _follow(urls: Mapping[str, AdminUrl], *, show_all: bool, as_json: bool) -> int:
    """Show the status until Ctrl-C, and return the exit code for the last one.

    A terminal is updated in place. Other output gets the status again whenever it changes.
    """
    in_place = _console.is_terminal and not as_json
    previous_key = None
    code = EXIT_OK
    live = Live(console=_console, auto_refresh=False, vertical_overflow="crop")
    with contextlib.suppress(KeyboardInterrupt), live if in_place else contextlib.nullcontext():
        while True:
            responses = request_first(urls, "/cluster", ClusterResponse)
            cluster = next(iter(responses.received.values()), None)
            if cluster is None:
                code = EXIT_ERROR
                text = Text(NO_STATUS, WARNING)
            else:
                code = EXIT_OK if cluster.ok else EXIT_FAILURE
                with formatting():
                    text = _screen(cluster, show_all=show_all)
            if in_place:
                live.update(text, refresh=True)
            else:
                key = change_key(cluster) if cluster else "unreachable"
                if key != previous_key:
                    previous_key = key
                    show(cluster, partial(_print, text), as_json=as_json)
            time.sleep(FOLLOW_S)
    return code
