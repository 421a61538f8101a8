"""The availability report: region nodes count, and each edge estimates, stores and reports."""
