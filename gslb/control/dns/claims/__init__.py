"""Names that Kubernetes clusters claim: their way from a watcher into the Status."""
