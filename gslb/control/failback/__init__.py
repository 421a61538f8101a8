"""Decides when a region is held for manual failback (rule 34).

Begin with record.py, which has the states and the step, and proof.py, which says when a loss counts.
losses.py, stops.py and witnesses.py collect their input, and edge_holds.py carries out the result.
missed_holds.py and catch_up.py are for a node that returns, and may have missed a hold.
What a hold does is in control/overrides/holds.py.
"""
