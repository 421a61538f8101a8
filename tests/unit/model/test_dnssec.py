"""What workers get in place of expired signatures."""

from gslb.model import SharedBytes
from gslb.model.dnssec import Signatures


def test_withheld_signatures_have_no_table_but_still_name_their_key_and_expiry():
    signatures = Signatures(SharedBytes(b"table"), b"key", expires_s=1000, max_ttl_s=60)
    withheld = signatures.withheld()
    assert (signatures.is_withheld, withheld.is_withheld) == (False, True)
    assert withheld == Signatures(SharedBytes(b""), b"key", expires_s=1000, max_ttl_s=60)
