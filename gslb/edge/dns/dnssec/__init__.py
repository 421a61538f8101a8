"""The signatures and NSEC records from which workers answer. `control/dns/dnssec/` makes them."""
