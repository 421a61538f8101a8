"""Decides whether servers and regions are up, from checks, other observers and overrides.

Where to start reading:

- One probe: check.py and checks/ say what to send, and probing/ sends it. tracker.py turns a series
  of results into a state.
- A server: server_verdict.py says whether a failed check counts, and control/health/servers/states.py
  decides its state.
- A region: regions/ collects the evidence of all observers, and decides. services/ does the same for
  each service.
- Real requests: passive/ measures them, and moves clients.
- An operator's commands: overrides/.
"""
