"""The option ``--wait`` for servers and nodes: polls until the region confirms a condition.

If edge-1 has the confirmation of eu-west/a, and edge-2 also knows of eu-west/b, both are needed.
"""

import secrets
import time
from collections import defaultdict
from collections.abc import Iterable, Mapping

from gslb.admin.access_file import AdminUrl
from gslb.admin.operators import SERVER_WAIT
from gslb.cli.answers import request_all
from gslb.cli.terminal import Output, escape
from gslb.common.text import some_names
from gslb.control.overrides.models import ServerWaitStatus
from gslb.control.overrides.server_wait import Condition, WaitProgress

POLL_S = 0.5
TIMEOUT_S = 2.0  # dead nodes must not delay the next poll until the others forget the command
_progress = Output(stderr=True)

# By region and node; None for a node that hasn't answered.
Answers = Mapping[str, Mapping[str, WaitProgress | None]]


def wait_for_servers(
    urls: Mapping[str, AdminUrl], target: str, until: Condition, deadline: float
) -> bool:
    """Return whether all nodes confirm the condition by ``deadline``, and print the result."""
    query = {"id": secrets.token_hex(8), "target": target, "until": until}
    with _progress.status("") as spinner:
        while True:
            responses = request_all(
                urls, SERVER_WAIT, ServerWaitStatus, strict=False, timeout_s=TIMEOUT_S, **query
            )
            answers = _merge(responses.received.values())
            pending = _pending(answers)
            if not pending:
                nodes = [node for nodes in answers.values() for node in nodes]
                where = "" if nodes == [target] else f" at {some_names(nodes)}"
                _progress.print(escape(f"{target} is {until}{where}"))
                return True
            if not responses.received:
                pending = [f"{name}: {one.message}" for name, one in responses.failures.items()]
            text = escape("\n".join(pending))
            if not responses.received and any(one.is_denied for one in responses.failures.values()):
                _progress.print(text)
                return False
            if time.monotonic() >= deadline:
                _progress.print(f"{text}\n[red]timed out waiting for {escape(target)}[/]")
                return False
            spinner.update(text)
            time.sleep(POLL_S)


def _merge(responses: Iterable[ServerWaitStatus]) -> Answers:
    """Combine the responses. If they differ about a node, the one that is still pending wins."""
    answers: dict[str, dict[str, WaitProgress | None]] = defaultdict(dict)
    for response in responses:
        for region, nodes in response.regions.items():
            merged = answers[region]
            for node, progress in nodes.items():
                if merged.get(node) is None or (progress and progress.pending):
                    merged[node] = progress
    return answers


def _pending(answers: Answers) -> list[str]:
    """Return the reasons to keep waiting."""
    reasons = []
    servers = 0
    for region, nodes in answers.items():
        if not nodes:
            reasons.append(f"no node of {region} is reporting")
        for node, progress in sorted(nodes.items()):
            if progress is None:
                reasons.append(f"{node} has not answered")
            elif progress.pending:
                reasons.append(f"{node}: {progress.pending}")
            else:
                servers += progress.servers
    return (
        reasons if reasons or servers else ["no running node has this name, or uses such a server"]
    )
