"""Detects name servers that don't answer, from the views of several nodes."""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from gslb.common.text import quoted
from gslb.control.health.problems.observers import observers_differ
from gslb.model import State
from gslb.model.identifiers import NodeId
from gslb.model.problems import Problem, Subject

TRANSPORTS = ("UDP", "TCP")


class NameServerAddress(NamedTuple):
    """One address of a name server; `transport` is one of TRANSPORTS."""

    host: str
    address: str
    transport: str


class NameServerView(NamedTuple):
    """One observer's view of a name server that has answered it before.

    Attributes:
        reason: Why it doesn't answer now; "" if it does.
        node: The node that answered last; "" if that is unknown.
    """

    reason: str
    node: str


def silent_name_servers(
    views: Mapping[str, Mapping[NameServerAddress, NameServerView]],
) -> Iterator[Problem]:
    """Report the name servers that most observers, or only some, can't reach.

    Args:
        views: The views of each observer. A node's view of itself is ignored, because those queries
            pass no firewall.
    """
    by_server: dict[NameServerAddress, dict[str, NameServerView]] = {}
    for observer, observer_views in views.items():
        for server, view in observer_views.items():
            if view.node != observer:
                by_server.setdefault(server, {})[observer] = view
    silent: dict[Subject, dict[NameServerAddress, str]] = {}
    for server, by_observer in by_server.items():
        reasons = {observer: view.reason for observer, view in by_observer.items() if view.reason}
        if _is_silent(by_observer):
            silent.setdefault(_subject(server, by_observer), {})[server] = min(reasons.values())
        elif reasons:
            states = {
                observer: State.DOWN if observer in reasons else State.UP
                for observer in by_observer
            }
            subject = Subject(aspect=f"{server.host} over {server.transport}")
            yield observers_differ(subject, states, reasons)
    udp_hosts = {server.host for server in by_server if server.transport == "UDP"}
    answering = udp_hosts - {
        server.host for errors in silent.values() for server in errors if server.transport == "UDP"
    }
    for subject, errors in silent.items():
        yield _silent_problem(subject, errors, len(answering))


def _is_silent(views: Mapping[str, NameServerView]) -> bool:
    """Return whether most edges and regions get no answer. `views` are by observer.

    A region has one vote, by the majority of its nodes, because they share a network.
    """
    failures: dict[str, list[bool]] = {}
    for observer, view in views.items():
        failures.setdefault(NodeId.parse(observer).name, []).append(bool(view.reason))
    return _is_majority([_is_majority(votes) for votes in failures.values()])


def _is_majority(votes: Sequence[bool]) -> bool:
    return 2 * sum(votes) > len(votes)


def _subject(server: NameServerAddress, views: Mapping[str, NameServerView]) -> Subject:
    """Return the node behind a name server, or its host name if the address is anycast."""
    node, *others = {view.node for view in views.values()}
    return Subject(node=node) if node and not others else Subject(aspect=server.host)


def _silent_problem(
    subject: Subject, errors: Mapping[NameServerAddress, str], answering: int
) -> Problem:
    """Return the problem for one name server; `answering` others still answer over UDP."""
    transports = {server.transport for server in errors}
    over = "" if len(transports) > 1 else f" over {min(transports)}"
    addresses = ", ".join(sorted({server.address for server in errors}))
    error = quoted(min(errors.values()))
    headline = f"{subject.name} doesn't answer DNS at {addresses}{over}"
    pages = "UDP" in transports and answering < 2
    return Problem(
        "name_server_unreachable", subject, headline, (error,), "page" if pages else None
    )
