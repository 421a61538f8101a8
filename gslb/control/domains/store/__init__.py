"""Keeps the domains and their certificates on each node, and in step with the other nodes.

- reports.py has what nodes send each other.
- change_log.py numbers a node's changes, and table.py decides which of two changes wins.
- replication.py reads the logs of other nodes, and key_transfer.py fetches their certificates.
- sync.py runs both, and turns.py orders the requests to them.
- storage.py saves it all in the file of database.py.
- component.py is what the rest of control uses.
"""
