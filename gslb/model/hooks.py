"""The settings of a hook, which receives alerts or scales a pool. control/hooks.py calls it."""

from dataclasses import dataclass, field
from typing import Annotated

from annotated_types import MaxLen, MinLen
from pydantic import Strict

from gslb.model.keys import CommandLine, NullIs, doc
from gslb.model.types import FilePath, SecretText, ShortTime, WebhookUrl, Word


@dataclass(frozen=True, slots=True)
class Hook:
    """A webhook or a command that receives a JSON object."""

    webhook: Annotated[
        WebhookUrl, NullIs(""), doc("URL that gets a POST request with a JSON body")
    ] = field(default="", repr=False)
    token: Annotated[SecretText, doc("sent in the field `Authorization: Bearer`")] = field(
        default="", repr=False
    )
    exec: Annotated[
        tuple[Word, ...],
        CommandLine(),
        Strict(False),
        MinLen(1),
        MaxLen(64),
        NullIs(()),
        doc("a command with its arguments, run without a shell; the JSON is on its standard input"),
    ] = ()
    timeout_s: Annotated[ShortTime, doc("the call has failed if it takes longer")] = 30.0
    ca: Annotated[
        FilePath,
        NullIs(""),
        doc("PEM file of the CAs for verifying the webhook; default: the system's"),
    ] = ""
