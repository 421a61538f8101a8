"""Builds the classic BPF programs with which the kernel chooses a socket for each UDP query.

A program returns an index into the SO_REUSEPORT group of an address. Worker `n` has socket `2n` for
unknown sources, and `2n + 1` for known resolvers. Unlike eBPF, classic BPF needs no privilege, but
it has no tables, so the known networks become a search tree of instructions. See socket(7).
"""

import struct
from collections.abc import Iterable, Sequence

from gslb.edge.dns.floods.networks import IPV4_BYTES, Network

# The networks that fit into the kernel's limit of 4,096 instructions.
NETWORKS_MAX = 3500
# A leaf of the tree compares this many keys in turn, and takes seven more instructions.
LEAF_KEYS_MAX = 64
INSTRUCTION = struct.Struct("=HBBI")

# Operations (linux/filter.h). They work on the register A, with a constant or the register X.
_LOAD_WORD = 0x20
_LOAD_HALF = 0x28
_STORE = 0x02
_RESTORE_X = 0x61
_A_TO_X = 0x07
_X_TO_A = 0x87
_ADD = 0x04
_MULTIPLY = 0x24
_SHIFT_RIGHT = 0x74
_MODULO = 0x94
_XOR_X = 0xAC
_JUMP = 0x05
_IF_EQUAL = 0x15
_IF_AT_LEAST = 0x35
_RETURN_A = 0x16

# Offsets from SKF_NET_OFF are in the IP header. The ports follow it, unless it has options.
_IP_HEADER = 0xFFF00000
_IPV4_SOURCE = _IP_HEADER + 12
_IPV4_PORT = _IP_HEADER + 20
_IPV6_SOURCE = _IP_HEADER + 8
_IPV6_PORT = _IP_HEADER + 40
_GOLDEN_RATIO = 0x9E3779B1  # for multiplicative hashing


def sorting_program(known: Iterable[Network], workers: int, *, is_ipv6: bool) -> bytes:
    """Build the program that separates the `known` networks, which all have this IP version."""
    return b"".join(
        [
            *_hash_client(workers, is_ipv6=is_ipv6),
            _instruction(_MULTIPLY, 2),
            _instruction(_STORE),
            *_load_key(is_ipv6=is_ipv6),
            _instruction(_RESTORE_X),
            *_search(sorted({_key(network) for network in known})),
        ]
    )


def spreading_program(sockets: int, *, is_ipv6: bool) -> bytes:
    """Build a program that uses only the first `sockets` of a group, for all clients alike."""
    return b"".join([*_hash_client(sockets, is_ipv6=is_ipv6), _instruction(_RETURN_A)])


def _instruction(code: int, constant: int = 0, *, skip_if: int = 0, skip_else: int = 0) -> bytes:
    return INSTRUCTION.pack(code, skip_if, skip_else, constant)


def _hash_client(choices: int, *, is_ipv6: bool) -> list[bytes]:
    """Set A to a number below `choices`, by the end of the source address and by the port."""
    return [
        _instruction(_LOAD_WORD, _IPV6_SOURCE + 12 if is_ipv6 else _IPV4_SOURCE),
        _instruction(_A_TO_X),
        _instruction(_LOAD_HALF, _IPV6_PORT if is_ipv6 else _IPV4_PORT),
        _instruction(_XOR_X),
        _instruction(_MULTIPLY, _GOLDEN_RATIO),
        _instruction(_SHIFT_RIGHT, 16),
        _instruction(_MODULO, choices),
    ]


def _key(network: Network) -> int:
    """Reduce a network to 31 bits. The kernel needs two instructions to compare 32."""
    if len(network) == IPV4_BYTES:
        return int.from_bytes(network)
    hashed = int.from_bytes(network[:4]) * _GOLDEN_RATIO & 0xFFFFFFFF
    return (hashed >> 1) ^ int.from_bytes(network[4:])


def _load_key(*, is_ipv6: bool) -> list[bytes]:
    """Set A to the `_key` of the packet's source."""
    if not is_ipv6:
        return [_instruction(_LOAD_WORD, _IPV4_SOURCE), _instruction(_SHIFT_RIGHT, 8)]
    return [
        _instruction(_LOAD_WORD, _IPV6_SOURCE),
        _instruction(_MULTIPLY, _GOLDEN_RATIO),
        _instruction(_SHIFT_RIGHT, 1),
        _instruction(_A_TO_X),
        _instruction(_LOAD_HALF, _IPV6_SOURCE + 4),
        _instruction(_XOR_X),
    ]


def _search(keys: Sequence[int]) -> list[bytes]:
    """Return X + 1 if A is among the sorted `keys`, and otherwise X."""
    if len(keys) > LEAF_KEYS_MAX:
        middle = len(keys) // 2
        lower = _search(keys[:middle])
        # A condition can skip only 255 instructions, so it is followed by a jump.
        branch = _instruction(_IF_AT_LEAST, keys[middle], skip_else=1)
        return [branch, _instruction(_JUMP, len(lower)), *lower, *_search(keys[middle:])]

    unknown = [_instruction(_X_TO_A), _instruction(_RETURN_A)]
    known = [_instruction(_X_TO_A), _instruction(_ADD, 1), _instruction(_RETURN_A)]
    comparisons = [
        _instruction(_IF_EQUAL, key, skip_if=len(keys) - position + len(unknown))
        for position, key in enumerate(keys, 1)
    ]
    return [*comparisons, *unknown, *known]
