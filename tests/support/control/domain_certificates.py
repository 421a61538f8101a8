"""Certificates of customers' domains, as the issuer gives them to the store."""

from gslb.control.certificates.acme.envelopes import check_chain
from gslb.control.certificates.acme.models import CertificateChain, HeldCertificate
from tests.support.tls.certificates import Authority


def held_certificate(authority: Authority, name: str, version: int = 1) -> HeldCertificate:
    """Issue one, with the authority's own certificate at the end of its chain."""
    issued = authority.issue(name)
    chain = issued.certificate.read_text() + authority.file.read_text()
    key = issued.key.read_text()
    public = CertificateChain(name, version, "source", chain)
    return HeldCertificate(public, key, check_chain(name, chain, key))
