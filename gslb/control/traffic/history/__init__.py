"""The history of each server, which a region node keeps in the table `server_metrics`."""
