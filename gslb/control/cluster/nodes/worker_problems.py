"""Problems with the processes of one node: behind, replaced, failing or overloaded."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice

from gslb.control.cluster.counters import CounterChanges
from gslb.control.cluster.nodes.models import FailedTask
from gslb.model import BuiltinLimit
from gslb.model.problems import Aspect, Problem, Subject

FAILURE_WINDOW_S = 600.0  # a replaced process, a failed task or a loop is reported for this time
OVERLOAD_WINDOW_S = 60.0  # a request over the front door's limit is reported for this time
BLOCKING_WINDOW_S = 5.0  # workers report blocking streams each second, for as long as they block
TASKS_MAX = 10  # failed tasks that get an alert of their own
# What happens to the requests, by the label `result` of gslb_frontdoor_over_limit_total.
OVERLOAD_EFFECTS = {
    "redirected": "requests are redirected instead",
    "forwarded": "those that can't be redirected may wait",
}
DISK_REMEDIES = {
    BuiltinLimit.BUFFER_DISK: "raise `buffers.disk`, or look in the log for a client that uses it up",
    BuiltinLimit.TEMPORARY_FILE: "the disk of the state directory is full, slow or failing: see the log",
}


class WorkerProblems:
    """Detects the problems of one node's processes. `now` is on the monotonic clock."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._counters = CounterChanges()
        self._generation: int | None = None

    def behind(self, descriptions: Sequence[str]) -> Iterator[Problem]:
        """Report one problem for all workers that are behind control, given a text for each."""
        if not descriptions:
            return
        headline = f"A worker of {self._node} is behind"
        details = [descriptions[0]]
        if len(descriptions) > 1:
            details.append(f"{len(descriptions) - 1} more workers are behind")
        subject = Subject(node=self._node, aspect=Aspect.WORKERS)
        yield Problem("process_failed", subject, headline, tuple(details), "page")

    def replaced(self, count: int, now: float) -> Iterator[Problem]:
        """Report if the `count` of replaced processes has risen recently."""
        if self._counters.changed_within("processes", count, FAILURE_WINDOW_S, now):
            headline = f"A process of {self._node} crashed or hung and was replaced"
            yield Problem("process_failed", Subject(node=self._node), headline)

    def redirect_loops(self, count: int, now: float) -> Iterator[Problem]:
        """Report if the `count` of loops has risen recently. One client suffices, so it never pages."""
        if self._counters.changed_within("loops", count, FAILURE_WINDOW_S, now):
            headline = (
                f"A server behind {self._node} and the front door redirect clients to each other"
            )
            remedy = "set the service's frontdoor.mode to proxy"
            yield Problem("redirect_loop", Subject(node=self._node), headline, (remedy,), "ticket")

    def streams_refused(self, count: int, now: float) -> Iterator[Problem]:
        """Report if the `count` of refusals has risen recently. This never pages either."""
        if self._counters.changed_within("streams", count, FAILURE_WINDOW_S, now):
            headline = f"{self._node} refuses streams, which hold their share of a pool's slots"
            remedies = (
                "set the pool's `stream_slots` to none if a stream needs no thread of a server",
                "set it to whole_pool if streams are the servers' main work, as in inference",
            )
            yield Problem("streams_refused", Subject(node=self._node), headline, remedies, "ticket")

    def streams_blocking(self, count: int, now: float) -> Iterator[Problem]:
        """Report while the `count` of reports rises. The outage itself pages, so this doesn't."""
        if self._counters.changed_within("blocking", count, BLOCKING_WINDOW_S, now):
            headline = (
                f"Long responses or uploads may occupy all workers of a server behind {self._node}"
            )
            details = (
                "its checks time out while it has streams, unbuffered transfers or slow pages",
                "for slow pages, look for an overload or a slow database",
                "for streams, set `max_connections`, and `stream_slots` to all",
            )
            yield Problem("streams_blocking", Subject(node=self._node), headline, details, "ticket")

    def streams_buffered(self, count: int, generation: int, now: float) -> Iterator[Problem]:
        """Report if the `count` of such uploads has risen recently. Any client can cause this.

        A new `generation` of the Plan ends the report, because it may have the remedy.
        """
        if generation != self._generation:
            self._generation = generation
            self._counters.settle("buffered", count)
        if self._counters.changed_within("buffered", count, FAILURE_WINDOW_S, now):
            headline = f"{self._node} buffers uploads that may be streams; its log has their path"
            remedy = "write `buffer: false` in their route if they are, or else `buffer: true`"
            subject = Subject(node=self._node)
            yield Problem("stream_buffered", subject, headline, (remedy,), "ticket")

    def unbuffered(self, limit: BuiltinLimit, count: int, now: float) -> Iterator[Problem]:
        """Report if the `count` of bodies that met one of DISK_REMEDIES has risen recently."""
        if self._counters.changed_within(limit.label, count, FAILURE_WINDOW_S, now):
            headline = f"{self._node} can't buffer large bodies, so slow clients occupy its servers"
            subject = Subject(node=self._node, aspect=limit.label)
            yield Problem("resource_shortage", subject, headline, (DISK_REMEDIES[limit],), "ticket")

    def frontdoor_full(
        self, over_limit: Mapping[str, int], max_rate: float, now: float
    ) -> Iterator[Problem]:
        """Report if the front door recently got more requests than it can forward.

        Args:
            over_limit: The requests over the limit so far, for each key of OVERLOAD_EFFECTS.
            max_rate: `edge.frontdoor.max_rate`; 0 if it isn't set.
            now: The time.
        """
        effects = []
        for result, effect in OVERLOAD_EFFECTS.items():
            if self._counters.changed_within(result, over_limit[result], OVERLOAD_WINDOW_S, now):
                effects.append(effect)
        if not effects:
            return
        node = self._node
        headline = f"{node} gets more requests than its workers can forward"
        remedy = "add workers or edges"
        if max_rate:
            remedy += f", or raise edge.frontdoor.max_rate ({max_rate}) if they have spare CPU time"
        details = (", and ".join(effects), remedy)
        yield Problem("edge_overloaded", Subject(node=node, aspect="requests"), headline, details)


def failed_task_problems(tasks: Iterable[FailedTask]) -> Iterator[Problem]:
    """Report the first TASKS_MAX tasks."""
    for task in islice(tasks, TASKS_MAX):
        process = f"{task.process} of {{nodes}}"
        headline = f"Task {task.task} failed {task.failures} times in {process}"
        yield Problem("process_failed", Subject(aspect=task.task), headline, (task.error,))
