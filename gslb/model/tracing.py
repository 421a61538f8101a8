"""The settings of tracing."""

from dataclasses import dataclass
from typing import Annotated

from gslb.model.keys import doc
from gslb.model.types import BaseUrl, Percentage

TRACES_PATH = "/v1/traces"


@dataclass(frozen=True, slots=True)
class Tracing:
    """OpenTelemetry spans of HTTP requests: see docs/howto/tracing.md."""

    endpoint: Annotated[
        BaseUrl, doc("a collector that takes OTLP over HTTP, such as `http://127.0.0.1:4318`")
    ]
    sample: Annotated[
        Percentage,
        doc("the share of the requests that get spans, unless a trusted proxy has decided that"),
    ] = 0.01

    @property
    def url(self) -> str:
        """Where spans are sent. Providers publish their endpoints both with and without the path."""
        return self.endpoint.removesuffix(TRACES_PATH) + TRACES_PATH
