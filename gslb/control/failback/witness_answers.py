"""What an edge answers through a witness, and how another edge reads it.

The first answer is a summary. It names the documents that don't fit into it, which are fetched in
pages, and only when they have changed. Summaries and documents are compressed and signed like the
values in Redis. A summary's signature covers the query, so it is valid only once. A document's
covers its random id, so a missing or foreign page makes all of it invalid.

Every answer is then padded to the same size and encrypted, so that the witness learns nothing.
"""

import json
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Annotated, NamedTuple

from annotated_types import Ge, Le
from pydantic import Strict, StringConstraints
lazy from cryptography.exceptions import InvalidTag
lazy from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305

from gslb.common.json_documents import JsonObject
from gslb.common.report_fields import ReportType, Row, UnixMilliseconds
from gslb.control.failback.missed_holds import Knowledge
from gslb.edge.dns.witness_queries import DOCUMENT_ID_BYTES, SUMMARY, WitnessQuery
from gslb.model import OverrideTarget
from gslb.store.encoding import VALUE_MAX_BYTES, Rejected, ValueKey, decode_value, encode_value
from gslb.store.signatures import Signer

# With the longest name, an answer still fits into the 1,232 bytes that resolvers accept over UDP.
PAGE_BYTES = 700
INLINE_CHARACTERS_MAX = 350  # of a `lost` set that is in the summary itself
DOCUMENTS_MAX = 8  # older ones are kept, so that a download can end although they have changed
_NONCE_BYTES = 12

_Id = Annotated[str, StringConstraints(pattern=f"^[0-9a-f]{{{2 * DOCUMENT_ID_BYTES}}}$")]


class PagedDocument(NamedTuple):
    """Names a list that is too long for a summary."""

    id: _Id
    pages: Annotated[int, Strict(), Ge(1), Le(VALUE_MAX_BYTES // PAGE_BYTES + 1)]


@dataclass(frozen=True, slots=True)
class Summary:
    """The first answer of an edge.

    Attributes:
        now_ms: Its NodeClock, to which the times in its holds refer.
        lost: `Testimony.lost`, unless that is in `lost_document`.
        holds_digest: Is equal at edges that have the same holds.
        holds: Their rows, as in Redis.
        knowledge: Whether it may lack some.
    """

    now_ms: UnixMilliseconds
    lost: frozenset[str] | None
    lost_document: Row[PagedDocument] | None
    holds_digest: str
    holds: Row[PagedDocument]
    knowledge: Knowledge


_SUMMARY = ReportType[Summary | None](Row[Summary], default=None)
LOST = ReportType[frozenset[str] | None](frozenset[str], default=None)


class AnswerBuilder:
    """Builds the answers of this edge. Call `update` before each."""

    def __init__(self, edge: str, signer: Signer) -> None:
        self._edge = edge
        self._signer = signer
        self._signing_keys = signer.signing_keys
        self._documents: dict[bytes, bytes] = {}  # by id, the least recently named first
        self._lost: frozenset[str] = frozenset()
        self._lost_document: PagedDocument | None = None
        self._overrides: Sequence[JsonObject] | None = None
        self._holds: list[JsonObject] = []
        self._holds_document: PagedDocument | None = None
        self._knowledge = Knowledge.LISTENING
        self.holds_digest = ""

    def update(
        self, lost: frozenset[str], overrides: Sequence[JsonObject], knowledge: Knowledge
    ) -> None:
        """`overrides` are the rows that this edge shares through Redis."""
        self._knowledge = knowledge
        if self._signing_keys != self._signer.signing_keys:
            self._signing_keys = self._signer.signing_keys
            self._documents.clear()
        if lost != self._lost:
            self._lost, self._lost_document = lost, None
        if overrides is not self._overrides:
            self._overrides = overrides
            holds = [row for row in overrides if _decides_holds(row)]
            # The other times in a row are on this node's clock, and so differ between edges.
            stamps = sorted(json.dumps([row["target"], row["stamp"]]) for row in holds)
            self.holds_digest = blake2b("".join(stamps).encode(), digest_size=12).hexdigest()
            if holds != self._holds:
                self._holds, self._holds_document = holds, None

    def answer(self, query: WitnessQuery, key: bytes, now_ms: int) -> bytes:
        """Return the data of the TXT record. The page of an unknown document is empty."""
        if query.document == SUMMARY:
            content = self._sign(query.nonce, self._summary(now_ms))
        else:
            start = query.page * PAGE_BYTES
            content = self._documents.get(query.document, b"")[start : start + PAGE_BYTES]
        padded = len(content).to_bytes(2) + content.ljust(PAGE_BYTES, b"\0")
        nonce = secrets.token_bytes(_NONCE_BYTES)
        return nonce + ChaCha20Poly1305(key).encrypt(nonce, padded, query.nonce)

    def _summary(self, now_ms: int) -> list[object]:
        """Return the fields of a Summary."""
        lost = None
        if self._lost_document is None:
            lost = sorted(self._lost)
        if lost is None or len(json.dumps(lost)) > INLINE_CHARACTERS_MAX:
            self._lost_document = self._offer(self._lost_document, self._lost)
            lost = None
        self._holds_document = self._offer(self._holds_document, self._holds)
        holds = self.holds_digest, self._holds_document, self._knowledge.value
        return [now_ms, lost, self._lost_document, *holds]

    def _offer(
        self, known: PagedDocument | None, items: frozenset[str] | list[JsonObject]
    ) -> PagedDocument:
        """Keep a document for download. It is encoded only if it isn't `known` yet."""
        number = bytes.fromhex(known.id) if known else b""
        data = self._documents.pop(number, None)
        if data is None:
            number = secrets.token_bytes(DOCUMENT_ID_BYTES)
            data = self._sign(number, list(items) if isinstance(items, list) else sorted(items))
        self._documents[number] = data
        if len(self._documents) > DOCUMENTS_MAX:
            del self._documents[next(iter(self._documents))]
        return PagedDocument(number.hex(), -(-len(data) // PAGE_BYTES))

    def _sign(self, subject: bytes, content: object) -> bytes:
        return encode_value(_value_key(self._edge, subject), 0, content, self._signer)


def _decides_holds(row: Mapping[str, object]) -> bool:
    """Whether an override or its tombstone is about a region, or about a service in one."""
    return row["kind"] != "pause" and not OverrideTarget.parse(str(row["target"])).pool


def decrypt(data: bytes, query: WitnessQuery, key: bytes) -> bytes:
    """Return the summary or the page in the answer to a query. Raises Rejected."""
    try:
        padded = ChaCha20Poly1305(key).decrypt(
            data[:_NONCE_BYTES], data[_NONCE_BYTES:], query.nonce
        )
    except InvalidTag, ValueError:
        raise Rejected("signature") from None
    return padded[2 : 2 + int.from_bytes(padded[:2])]


def read_summary(content: bytes, edge: str, query: WitnessQuery, signer: Signer) -> Summary:
    """Verify that this edge has answered this query. Raises Rejected."""
    summary = _SUMMARY.parse(_verify(content, edge, query.nonce, signer))
    if summary is None or (summary.lost is None) == (summary.lost_document is None):
        raise Rejected("shape")
    return summary


def read_document(
    pages: Sequence[bytes], edge: str, document: PagedDocument, signer: Signer
) -> object:
    """Verify that these are all pages of this edge's document, and return its JSON. Raises Rejected."""
    return _verify(b"".join(pages), edge, bytes.fromhex(document.id), signer)


def _verify(data: bytes, edge: str, subject: bytes, signer: Signer) -> object:
    _, content = decode_value(data, _value_key(edge, subject), signer, must_be_signed=True)
    return content


def _value_key(edge: str, subject: bytes) -> ValueKey:
    return ValueKey(edge, 0, f"witness {subject.hex()}")
