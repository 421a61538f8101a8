"""The schema of `acme`: the certificate authority for `certificates: auto`."""

import re
from typing import Annotated

from annotated_types import Ge, Le, MaxLen
from pydantic import AfterValidator, Field

from gslb.config.schema.alerts import Mailbox
from gslb.model.keys import Section, fitting, refusal
from gslb.model.types import FilePath, HookUrl, Name, SecretText

LETS_ENCRYPT = "https://acme-v02.api.letsencrypt.org/directory"

EDGE_ACCOUNTS_MAX = 1000

_KEY_ID = re.compile(r"[!-~]{1,255}").fullmatch
is_mac_key = re.compile(r"[A-Za-z0-9+/_-]{16,1024}={0,2}").fullmatch


def _validate_directory(url: str) -> str:
    if not url.startswith("https://"):
        raise refusal(f"{url!r} is not an HTTPS URL", "ACME requires HTTPS (RFC 8555)")
    return url


def _validate_mac_key(text: str) -> str:
    if not is_mac_key(text):  # don't show the value: it is a secret
        raise refusal("this is not a key in Base64", "copy the HMAC key that the CA has given you")
    return text


KeyId = Annotated[
    str, fitting(_KEY_ID, "is not a key ID", "copy the one that the CA has given you")
]


class ExternalAccountSection(Section):
    """An account that you already have at the CA (RFC 8555 §7.3.4)."""

    key_id: KeyId = Field(description="the key ID that the CA has given you")
    key: Annotated[SecretText, AfterValidator(_validate_mac_key)] = Field(
        repr=False, description="its HMAC key; only edges use it"
    )


class EdgeAccountSection(Section):
    """The external account key of one edge."""

    key_id: KeyId = Field(description="the key ID that the CA has given you")
    key_file: FilePath = Field(description="the file with its HMAC key; only this edge reads it")


class AcmeSection(Section):
    """The certificate authority (CA) for listeners with `certificates: auto`."""

    agree_to_terms: bool = Field(
        default=False,
        description="whether you agree to the CA's terms of service; `certificates: auto` needs it",
    )
    email: Mailbox | None = Field(None, description="the address at which the CA can contact you")
    directory: Annotated[HookUrl, AfterValidator(_validate_directory)] = Field(
        LETS_ENCRYPT, description="the URL of the CA's ACME directory"
    )
    ca: FilePath | None = Field(
        None,
        description="PEM file of the CAs for verifying `directory`; default: the system's",
    )
    external_account: ExternalAccountSection | None = Field(
        None, description="external account binding, which some CAs require"
    )
    edge_accounts: Annotated[dict[Name, EdgeAccountSection], MaxLen(EDGE_ACCOUNTS_MAX)] = Field(
        {},
        description=(
            "replaces `external_account` for these edges, if the CA binds a key to one account"
        ),
    )
    profile: Name | None = Field(
        None,
        description="the CA's certificate profile, such as `shortlived`; default: the CA's choice",
    )
    order_limit: Annotated[int, Ge(3), Le(1_000_000)] = Field(
        300,
        description=(
            "the orders that the CA allows an account in 3 hours; new domains of customers take at "
            "most two thirds of them"
        ),
    )
