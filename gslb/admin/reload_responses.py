"""The responses of `POST /reload`, `/rollback` and `/restart`."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from gslb.common.remarks import Remark
from gslb.model.keys import doc


@dataclass(frozen=True, slots=True)
class ReloadResult:
    """The result of a reload or a rollback. `GET /status` shows whether a trial is running."""

    node: str
    plan_generation: int
    ignores_edits: Annotated[bool, doc("whether its files have changed, but it uses bundles")] = (
        False
    )


@dataclass(frozen=True, slots=True)
class ReloadPreview:
    """The preview of a reload, a rollback or a restart."""

    allowed: Annotated[bool, doc("whether the node would accept it, subject to its trial")]
    problems: Annotated[Sequence[str], doc("the reasons if it isn't allowed")] = ()
    changes: Annotated[Sequence[str], doc("the changes for clients, as in `gslb plan`")] = ()
    effects: Annotated[Sequence[Remark] | None, doc("for a rollback, these by subject")] = None
    settings: Annotated[Sequence[str], doc("for a rollback, the keys whose values change")] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class RestartAccepted:
    """A node just before it restarts. Compare it with `GET /status` to learn the outcome."""

    node: str
    version: str
    incarnation: Annotated[int, doc("increases when the restart succeeds")]
    restarts_refused: Annotated[int, doc("increases when the restart fails")]
