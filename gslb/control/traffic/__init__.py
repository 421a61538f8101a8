"""Traffic statistics that several features use: rates and latency percentiles."""
