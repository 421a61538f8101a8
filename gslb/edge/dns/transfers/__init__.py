"""Zone transfers to secondaries: SOA serials, the transferred records, and NOTIFY."""
