"""The schema of rate limits and concurrency limits. See docs/reference/limits.md."""

from typing import Annotated, Any, Literal, Self

from annotated_types import Ge, Le
from pydantic import AfterValidator, Field, PlainValidator, model_validator

from gslb.balancer.limits.rate import LIMIT_KINDS, LimitKey
from gslb.model import ConcurrencyLimit, RateLimit
from gslb.model.keys import Hint, Section, TextLike, WrittenAs, refusal
from gslb.model.limits import CONCURRENCY_MAX
from gslb.model.types import Networks
from gslb.model.units import Rate, parse_rate

LIMITS_MAX = 256  # limits of a balancer
COUNT_MAX = 10_000_000


def _validate_key(text: str) -> str:
    try:
        LimitKey(text, 64)
    except ValueError as error:
        raise refusal(str(error), f"keys: {', '.join(LIMIT_KINDS)}") from None
    return text


def _parse_rate(value: Any) -> Rate:
    try:
        rate = parse_rate(value)
    except ValueError:
        raise refusal(
            f"{value!r} is not a rate", "write requests and a time, such as 100/s, 6000/m or 10/h"
        ) from None
    if not 1 <= rate.count <= COUNT_MAX:
        raise refusal(f"{value!r} is out of range", f"write from 1 to {COUNT_MAX:,} requests")
    return rate


class LimitSection(Section):
    """One limit.

    A limit has exactly one of `rate` and `concurrency`.
    """

    rate: Annotated[
        Rate | None,
        PlainValidator(_parse_rate),
        WrittenAs(TextLike(r"\d+/\d*[smhd]", "100/s")),
        Hint("requests/time, such as `100/s`"),
    ] = Field(None, description="the maximum request rate, for each key")
    key: Annotated[str, AfterValidator(_validate_key), Hint("key")] = Field(
        "all",
        description=(
            f"whose requests are counted together: {', '.join(f'`{kind}`' for kind in LIMIT_KINDS)}"
        ),
    )
    burst: Annotated[int, Ge(1), Le(COUNT_MAX)] | None = Field(
        None,
        description=(
            "requests that may come at once (token bucket); default: the rate of one second"
        ),
    )
    algorithm: Literal["token_bucket", "sliding_window"] = Field(
        "token_bucket", description="how a rate is counted"
    )
    scope: Literal["local", "shared"] = Field(
        "local",
        description=(
            "`local`: for this node's workers together; `shared`: for all nodes of the region"
        ),
    )
    prefix: Annotated[int, Ge(16), Le(128)] = Field(
        64, description="length of the IPv6 prefix that counts as one client"
    )
    status: Literal[429, 503] = Field(429, description="the status of refused requests")
    concurrency: Annotated[int, Ge(1), Le(CONCURRENCY_MAX)] | None = Field(
        None, description="the maximum number of concurrent requests, over all workers of the node"
    )
    apply: Literal["named", "all"] = Field(
        "named",
        description=(
            "`all`: the limit applies to every request; `named`: only where a route or a pool "
            "names it"
        ),
    )
    exempt: Networks = Field(
        (), description="requests from these networks are neither counted nor refused"
    )

    @model_validator(mode="after")
    def _one_kind(self) -> Self:
        kinds = [name for name in ("rate", "concurrency") if getattr(self, name) is not None]
        if len(kinds) != 1:
            given = " and ".join(kinds) or "none of them"
            raise ValueError(
                f"a limit has one of rate and concurrency, not {given}: write one limit for each"
            )
        if kinds != ["rate"]:
            extra = sorted(self.model_fields_set - {"concurrency", "apply", "exempt"})
            if extra:
                raise ValueError(f"{extra[0]!r} applies only to a rate: leave it out")
        elif self.algorithm == "sliding_window" and self.burst is not None:
            raise ValueError(
                "a sliding window has no burst: leave it out, or write algorithm: token_bucket"
            )
        return self

    @property
    def burst_or_default(self) -> int:
        """``burst``, or else one second's requests. For a sliding window, the whole count."""
        assert self.rate is not None
        if self.algorithm == "sliding_window":
            return self.rate.count
        return self.burst or max(1, round(self.rate.count / self.rate.period_s))

    def rule(self, name: str) -> RateLimit | ConcurrencyLimit:
        if self.rate is None:
            return ConcurrencyLimit(name, self.concurrency or 0)
        return RateLimit(
            name=name,
            key=self.key,
            count=self.rate.count,
            period_s=self.rate.period_s,
            burst=self.burst_or_default,
            algorithm=self.algorithm,
            scope=self.scope,
            prefix=self.prefix,
            status=self.status,
        )
