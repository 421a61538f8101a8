"""Decides when a region is held for manual failback (rule 34).

Once a standby has taken over, the data of the former primary is stale. A *hold* is an override that
keeps clients away from that region, even after it has recovered, until an operator runs `undrain`.
A region is *lost* for a service when an edge considers it unable to serve that service.

Begin with record.py, which has the states and the step, and proof.py, which says when a loss counts.
losses.py, stops.py and witnesses.py collect their input, and edge_holds.py carries out the result.
missed_holds.py and catch_up.py are for a node that returns, and may have missed a hold, and
region_holds.py for a region node whose drain expires while it hears no edge.
What a hold does is in control/overrides/holds.py.
"""
