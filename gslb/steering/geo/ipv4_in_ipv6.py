"""Finds IPv4 addresses embedded in IPv6 addresses: 6to4, IPv4-mapped, NAT64, Teredo.

A client subnet option may contain only a prefix of the client's address. It is read as the first
address of that prefix, since the other bits are zero (RFC 7871 §6). Every client in the scope of an
answer must get the same answer:

- 6to4 (RFC 3056), IPv4-mapped addresses (RFC 4291 §2.5.5.2) and the well-known prefix of NAT64 (RFC
  6052) contain the IPv4 address unchanged, so the scope is that of the IPv4 address, shifted.
- A Teredo address (RFC 4380 §4) ends with the inverted IPv4 address, so the scope is all 128 bits.
  A shorter prefix ends in zeros, which mean 255.255.255.255. No client has that address, so it has
  no location.
- ::/96 (unspecified, loopback and the deprecated IPv4-compatible form) has no clients either.
  Databases store IPv4 there.

A database's own records for these ranges are ignored, and the scope of another address must never
cover them.
"""

# The first address and the prefix length of each range, in address order.
RANGES = (
    (0, 96),  # ::/96
    (0xFFFF << 32, 96),  # ::ffff:0:0/96, IPv4-mapped
    (0x0064_FF9B << 96, 96),  # 64:ff9b::/96, NAT64
    (0x2001_0000 << 96, 32),  # 2001::/32, Teredo
    (0x2002 << 112, 16),  # 2002::/16, 6to4
)
WHOLE_ADDRESS = 128
_LOW_32 = 0xFFFF_FFFF


def is_embedded(address: int, prefix_length: int = WHOLE_ADDRESS) -> bool:
    """Whether an IPv6 address, or the whole network that begins there, is in one of the RANGES."""
    return any(
        prefix_length >= length and address >> (128 - length) == first >> (128 - length)
        for first, length in RANGES
    )


def unwrap(address: int) -> tuple[int, int] | None:
    """Extract the IPv4 address from an address in one of the RANGES.

    Returns:
        The IPv4 address and the shift of its scope (see `shifted`), or None if no client has this
        address.
    """
    top = address >> 96
    if top >> 16 == 0x2002:  # 6to4
        return address >> 80 & _LOW_32, 16
    if top == 0x2001_0000:  # Teredo
        client = ~address & _LOW_32
        return None if client == _LOW_32 else (client, WHOLE_ADDRESS)
    if address >> 32 == 0:
        return None
    return address & _LOW_32, 96


def shifted(scope: int, shift: int) -> int:
    """Return the scope of an IPv6 address, given the scope of the IPv4 address inside it."""
    return min(WHOLE_ADDRESS, shift + scope)


def scope_outside(address: int) -> int:
    """Return the widest scope that covers none of the RANGES, for an address outside them."""
    return max(129 - (address ^ first).bit_length() for first, _ in RANGES)
