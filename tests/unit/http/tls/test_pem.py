"""Splitting PEM files into blocks."""

from gslb.http.tls.pem import CERTIFICATE, CERTIFICATES, KEYS, Block, find_blocks

FIRST, SECOND, THIRD = (Block(CERTIFICATE, bytes([number]) * 100) for number in range(3))


def test_a_block_that_is_cut_anywhere_costs_no_other_block():
    for length in range(len(SECOND.pem) - 1):
        data = FIRST.pem + SECOND.pem[:length] + b"\n" + THIRD.pem
        found = find_blocks(data, CERTIFICATES, "ca")
        assert [block for block in found if block.der] == [FIRST, THIRD], length


def test_a_comment_after_a_cut_off_block_stays_a_comment():
    found = find_blocks(FIRST.pem[:50] + b"\n# " + SECOND.pem + THIRD.pem, CERTIFICATES, "ca")
    assert [(block.der, block.line) for block in found] == [(b"", 1), (THIRD.der, 8)]


def test_an_encrypted_key_keeps_its_headers():
    key = Block("EC PRIVATE KEY", bytes(64), b"AES-128-CBC,00FF")
    assert find_blocks(key.pem.replace(b"\n", b"\r\n  "), KEYS, "key") == [key]
    assert find_blocks(key.pem.replace(b"\n", "\xa0\n".encode()), KEYS, "key") == [key]
    assert find_blocks(key.pem.replace(b"FF\n", b"FF\nComment: a b\n"), KEYS, "key") == [key]
