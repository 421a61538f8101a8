"""Protection against floods of UDP queries: see docs/reference/dns.md."""
