"""Decides which region serves a request. The RequestHandler carries that out.

Begin with the table in ../placement.py. These modules notice that a request should leave, or wait:

- boundary.py: its service doesn't list this region.
- primary.py: another region leads its service, none does, or it is paused (pauses.py).
- spillover.py: its pool keeps only a share of the clients, or a drill moves them.
- region_retry.py: it has failed or is slow, and a copy may do better elsewhere.
- after_failure.py: it has got no server here, or has failed in the other region.

So do ../rules.py in a drain, or if a split has lost most of its weight, and ../handler.py if its
session is elsewhere.

All of them ask region_failover.py, which takes three steps:

1. sites.py finds the site that the request is for.
2. destinations.py decides whether it may leave, and where it goes. local_service.py decides whether
   it may stay. Both are functions of the values in facts.py.
3. hop.py signs it, so that the other region knows its client.

The other regions are the servers of special pools, so ../servers/ sends the request like any other.
"""
