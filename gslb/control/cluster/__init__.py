"""The nodes of the cluster, and the reports that they exchange."""
