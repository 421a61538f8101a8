"""Which other sites' pages may read a route's responses."""

from dataclasses import dataclass

ANY_ORIGIN = "*"


@dataclass(frozen=True, slots=True)
class CorsRule:
    """Cross-origin resource sharing (Fetch Standard §3.3).

    Attributes:
        origins: As browsers send them, but perhaps with `*` for the first labels or for the port.
            Or only ANY_ORIGIN.
        credentials: Whether requests may have cookies or a password.
        methods: Those that a preflight allows, or () for the one that it asks for.
        headers: The request headers that a preflight allows, or () for those that it asks for.
        expose_headers: The response headers that a page may read, beside the usual ones.
        max_age_s: How long a browser may keep the result of a preflight.
    """

    origins: tuple[str, ...]
    credentials: bool = False
    methods: tuple[str, ...] = ()
    headers: tuple[str, ...] = ()
    expose_headers: tuple[str, ...] = ()
    max_age_s: float = 0.0
