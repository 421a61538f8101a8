"""Customers' own domains, which are added to a service at run time.

- admission.py decides which names a service may take, and api.py adds, lists and removes them.
- store/ keeps the domains and their certificates on each node, and in step with the other nodes.
- issuing/ checks at an edge where each name leads, and orders its certificate.
- http_challenges.py has all nodes of a service answer the CA.
- worker_feed.py passes names and certificates to the workers, beside the Plan.

docs/howto/tenants.md describes the behavior.
"""
