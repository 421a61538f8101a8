"""TLS: certificates and keys, contexts that select a certificate by SNI, and the transport."""
