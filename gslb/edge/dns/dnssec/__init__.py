"""The signatures and NSEC records from which workers answer. `control/signing/` makes them."""
