"""What an edge finds out for the checks before a drill, which tools/drill/preflight.py judges."""
