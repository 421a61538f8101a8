"""Decides whether servers and regions are up, from checks, other observers and overrides.

Where to start reading:

- One probe: check.py and checks/ say what to send, and probing/ sends it. tracker.py turns a series
  of results into a state.
- A region: region_view.py collects the evidence of all observers, and quorum.py decides.
  address_view.py does the same for each address, and services/ for each service.
- Real requests: passive_checks.py measures them, and spillover_controller.py moves clients.
- An operator's commands: overrides.py.
"""
