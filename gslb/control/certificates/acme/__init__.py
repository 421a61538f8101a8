"""Automatic certificates: an edge orders them (issuer.py), and all nodes share them (component.py).

docs/reference/tls.md describes the behavior.
"""
