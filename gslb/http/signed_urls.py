"""Recognizes presigned URLs, which must not be redirected to another host.

Their signature covers the host:

| parameter | used by | covers |
| --- | --- | --- |
| `X-Amz-Signature`, `X-Goog-Signature`, `x-oss-signature` | S3 SigV4 and equivalents | Host |
| `Signature` | S3 SigV2, Google Cloud Storage V2 | the bucket, which may be part of the host |
| `Signature`, `signature` | CloudFront, Cloud CDN, Laravel | the whole URL |
| `sig` | Azure's shared access signatures | the account, which is part of the host |

An unrelated parameter with such a name does no harm: its request is forwarded instead of
redirected.
"""

import re

_AFTER_G = rb"(?<=[Ss]ig)nature=|(?<=[?&]sig)="  # both names have a "g", and most queries have few
_NO_G = rb"[^\x00-\x20#\x7fg]*+"
_signature = re.compile(rb"g(?:" + _AFTER_G + rb")").search

# Matches the same queries as a request target, except signed ones. For patterns that validate a
# whole head.
UNSIGNED_QUERY = rb"\?" + _NO_G + rb"(?:g(?!" + _AFTER_G + rb")" + _NO_G + rb")*"


def is_presigned(request: bytes) -> bool:
    """Whether the query has a signature. `request` must begin with a valid request line."""
    line_end = request.index(b"\r")
    query = request.find(b"?", 0, line_end)
    return query >= 0 and _signature(request, query, line_end) is not None
