"""Signs zones (DNSSEC). `control/dnssec/` decides with which keys."""
