"""Overrides: the commands of operators, and gslb's own holds, which take precedence over health.

An override has a target, an author, a reason and an optional expiry.

- targets.py: what it applies to.
- kinds.py: what it does.
- override_map.py: how nodes share them.
- index.py: which one applies to a name.
- safety_rules.py: when one is refused.
- display.py: how the API shows them.
"""
