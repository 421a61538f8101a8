"""A server that authenticates connections, as IIS and others do: by NTLM, and by Negotiate with a token for a name."""

import asyncio
import base64
import hmac
import os
import struct

from tests.support.proxy.proxy_harness import Backend, fields_of, read_body, read_head

PASSWORD = "password"
# MD4 of it in UTF-16; Python may have no MD4
_NT_HASH = bytes.fromhex("8846f7eaee8fb117ad06bdd830b7586c")
_FLAGS = 0x008A8205  # Unicode, target name and information, NTLM, version 2


def negotiate(user: str) -> bytes:
    """The field with which a client logs in by a ticket, in one step."""
    return b"Authorization: Negotiate " + base64.b64encode(user.encode()) + b"\r\n"


def _challenge(nonce: bytes) -> bytes:
    """The second message of NTLM (MS-NLMP §2.2.1.2)."""
    name = "TEST".encode("utf-16-le")
    information = struct.pack("<HH", 2, len(name)) + name + bytes(4)
    head = struct.pack(
        "<8sIHHII8s8sHHI",
        b"NTLMSSP",
        2,
        len(name),
        len(name),
        48,
        _FLAGS,
        nonce,
        bytes(8),
        len(information),
        len(information),
        48 + len(name),
    )
    return head + name + information


def _proven_user(message: bytes, nonce: bytes) -> str:
    """Who has sent the third message of NTLM; "" if the proof of the password is wrong (MS-NLMP §3.3.2)."""
    parts = [message[at : at + size] for size, _, at in struct.iter_unpack("<HHI", message[12:52])]
    _, proof, domain, user, _ = parts
    key = hmac.digest(
        _NT_HASH, user.decode("utf-16-le").upper().encode("utf-16-le") + domain, "md5"
    )
    is_right = hmac.compare_digest(hmac.digest(key, nonce + proof[16:], "md5"), proof[:16])
    return user.decode("utf-16-le") if is_right else ""


async def authenticate_connections(
    backend: Backend, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Answers with the user of the connection; `/public` is for everybody."""
    user = ""
    nonce = b""
    while True:
        head = await read_head(reader)
        backend.heads.append(head)
        backend.bodies.append(await read_body(reader, head))
        scheme, _, token = fields_of(head).get("authorization", "").partition(" ")
        message = base64.b64decode(token)
        challenge = b"NTLM"
        if scheme == "Negotiate":
            user = message.decode()
        elif scheme == "NTLM" and message[8] == 1:
            user = ""
            nonce = os.urandom(8)
            challenge += b" " + base64.b64encode(_challenge(nonce))
        elif scheme == "NTLM":
            user = _proven_user(message, nonce)
        if user or head.startswith(b"GET /public "):
            body = user.encode() or b"nobody"
            writer.write(
                b"HTTP/1.1 200 OK\r\nDate: x\r\nContent-Length: %d\r\n\r\n%b" % (len(body), body)
            )
        else:
            head = b"HTTP/1.1 401 Unauthorized\r\nDate: x\r\nContent-Length: 2\r\nWWW-Authenticate: %b\r\n\r\n"
            writer.write(head % challenge + b"no")
