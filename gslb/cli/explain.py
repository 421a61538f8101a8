"""``gslb explain``: which regions a client gets and why, and what happens to its request."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from http import HTTPStatus
from pathlib import Path
from textwrap import shorten

import click

from gslb.admin import client
from gslb.admin.explanation import ExplainError, Explanation
from gslb.admin.request_explanation import (
    EXPLAIN_REQUEST,
    HEADERS_FIELD,
    ExplainedRequest,
    ExplainedSetting,
    HeaderChange,
    RequestExplanation,
    UrlRequest,
    encode_headers,
    request_for,
)
from gslb.cli import render
from gslb.cli.answers import EXIT_FAILURE, EXIT_OK, request_any, show
from gslb.cli.cluster import edge_urls, find_access
from gslb.cli.layout import echo
from gslb.cli.options import node_options
from gslb.common.logs import escape_control
from gslb.common.text import percent
lazy from gslb.cli.offline import explain_offline  # it imports the compiler

URL_TIMEOUT_S = 60.0  # for the first URL, a node has to parse its files again
BODY_SHOWN = 200  # characters
_OWNERS = {
    "balancer": "of the balancer",
    "listener": "of the listener",
    "service": "of the service",
    "route": "of the route",
    "path_above": "of {}, which lies above",
    "other_spelling": "of {}, as which a server may read it",
}


@click.command()
@click.argument("name")
@click.option(
    "--client",
    "client_text",
    required=True,
    metavar="CLIENT",
    help="The client's address, subnet or country, such as 203.0.113.0/24, Japan or JP.",
)
@click.option("-X", "--method", metavar="METHOD", help="For a URL: the method.  [default: GET]")
@click.option(
    "-H",
    "--header",
    "headers",
    multiple=True,
    metavar="HEADER",
    help="For a URL: a header of the request, such as 'Cookie: beta=1'. May be repeated.",
)
@click.option(
    "--verbose", is_flag=True, help="Also show the health evidence, and each step of the steering."
)
@node_options
def explain(
    name: str,
    client_text: str,
    method: str | None,
    headers: tuple[str, ...],
    verbose: bool,
    directory: Path,
    node: str | None,
    as_json: bool,
) -> int:
    """Explain which regions a client gets for NAME, and why. NAME may also be a URL.

    Shows the answer and the client's location. Then, for each region: whether it is allowed and up,
    and the share of its clients that it serves. For a country, it first shows the share of its
    networks that gets each region.

    For a URL, it first shows what the client's region does with the request: the route, each guard
    with its verdict, the rewrite, the changed headers and the pool. The request is not sent.
    """
    is_url = "/" in name
    if not is_url and (method or headers):
        raise click.UsageError(f"--method and --header need a URL, such as https://{name}/")
    try:
        if is_url:
            explanation = _explain_url(directory, name, method or "GET", headers, client_text, node)
        else:
            ask = partial(request_any, path="/explain", response_type=Explanation, name=name)
            explanation = _explain(directory, name, client_text, node, ask)
    except (client.NodeRefused, ExplainError) as error:
        echo(f"gslb: {error}", err=True)
        return EXIT_FAILURE
    show(explanation, partial(_print, verbose=verbose), as_json=as_json)
    return EXIT_OK


def _explain_url(
    directory: Path,
    url: str,
    method: str,
    headers: Sequence[str],
    client_text: str,
    node: str | None,
) -> Explanation:
    request = request_for(url, method, headers)
    ask = partial(
        request_any,
        path=EXPLAIN_REQUEST,
        response_type=RequestExplanation,
        timeout_s=URL_TIMEOUT_S,
        fields={HEADERS_FIELD: encode_headers(headers)},
        url=url,
        http_method=method,
    )
    try:
        return _explain(directory, request, client_text, node, ask)
    except client.NodeRefused as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        raise ExplainError(
            "the node runs a gslb before 0.5.0, which can't explain URLs: upgrade it, choose another "
            f"with --node, or explain only the name {request.name}"
        ) from None


def _explain(
    directory: Path,
    subject: str | UrlRequest,
    client_text: str,
    node: str | None,
    ask: Callable[..., Explanation],
) -> Explanation:
    """Get the explanation from an edge, or else from a node on this host, or else from the files."""
    urls = edge_urls(directory, node, or_this_host=True)
    try:
        return ask(urls, client=client_text)
    except client.NodeUnreachable:
        # A cluster that is out of reach may use another configuration than these files.
        if node or find_access(directory):
            raise

    return explain_offline(directory, subject, client_text)


def _print(explanation: Explanation, *, verbose: bool) -> None:
    if isinstance(explanation, RequestExplanation):
        request = explanation.request
        echo(escape_control(f"{request.method} {request.url} from {explanation.client}"))
        echo(click.style(escape_control(request.summary), bold=True))
        for label, text in _rows(request):
            echo(escape_control(f"  {label + ':':<10}  {text}"))
        for note in request.notes:
            echo(escape_control(note))
        echo()
    render.print_explanation(explanation, verbose=verbose)


def _rows(request: ExplainedRequest) -> Iterator[tuple[str, str]]:
    """Yield a label and a text for each step of a request."""
    if request.listener:
        yield "listener", request.listener.text + _where(request.listener)
    if request.route:
        yield "route", request.route.text + _where(request.route)
    for guard in request.guards:
        owner = _OWNERS[guard.owner].format(guard.path)
        yield "guard", f"{guard.verdict}: {guard.text}{_where(guard, owner)}"
    if request.result == "forwarded":
        if not request.guards:
            yield "guard", "none"
        yield "server", f"gets {request.server_target} with the Host {request.server_host}"
    yield from (("request", _describe_change(one)) for one in request.request_headers)
    if pools := request.pools:
        total = sum(pools.values())
        shares = ", ".join(f"{name} {percent(weight / total)}" for name, weight in pools.items())
        yield "pool", shares if len(pools) > 1 else next(iter(pools))
    if request.mirror:
        yield "mirror", request.mirror
    yield from (("response", _describe_change(one)) for one in request.response_headers)
    if request.body:
        yield "body", shorten(request.body, BODY_SHOWN, placeholder=" …")


def _where(setting: ExplainedSetting, owner: str = "") -> str:
    parts = filter(None, (owner, setting.file and f"{setting.file}:{setting.line}"))
    return f" ({text})" if (text := ", ".join(parts)) else ""


def _describe_change(change: HeaderChange) -> str:
    value = f": {change.value}" if change.value else ""
    return f"{change.action} {change.name}{value}" + " (on success)" * change.only_on_success
