"""Computes what a configuration does to each request. No I/O.

`RouteTable` (table.py) passes a request through the router and the access policy that workers use,
and returns its `RequestOutcome`: the guards, and then the response, or the pools and the path that their
servers see. A *guard* is `allow`, `deny`, a client certificate, `auth`, or a 4xx response.

There are endlessly many requests, but all that match the same routes get the same. So one `Sample`
stands for each such class (samples.py), and two questions are answered with samples:

- Can a request get around a guard (ways_around.py) or a limit (limits.py)? `gslb check` asks this.
- What does a new configuration change for requests (changes.py)? The previews ask this.

A sample is always confirmed by the real router, so each result has a request that shows it.
"""
