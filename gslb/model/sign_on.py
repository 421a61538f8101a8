"""Single sign-on: a pool that is asked whether each request may pass."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class ForwardAuth:
    """Authentication by a subrequest.

    Attributes:
        pool: The pool that gets the subrequest.
        path: The subrequest's target.
        headers: The fields of a 2xx response that are copied to the request.
        sign_in: Where a 401 sends a page's GET, or "" to pass the 401 on.
    """

    pool: str
    path: str
    headers: tuple[str, ...] = ()
    sign_in: str = ""
