"""Decides which region serves a request. The RequestHandler carries that out.

If the region drains or has no server left, region_failover.py chooses another one. So it does for
the clients that spillover.py sends away, and for the copies of failed and slow requests that
region_retry.py sends. primary.py forwards requests to the leader of their service, and lets them
wait while there is no primary, or during a pause (pauses.py).
"""
