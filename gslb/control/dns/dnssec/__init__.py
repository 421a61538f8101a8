"""DNSSEC: signing.py signs the zones, and keys.py follows their keys through a rollover.

`gslb dnssec` takes each step by changing a file, the key ring, which the operator copies to the
edges. So what an edge serves doesn't depend on clocks, Redis, rollbacks or its state directory.
Edges only watch the name servers, and tell the command whether it has to wait.
"""
