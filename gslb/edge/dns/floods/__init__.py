"""Protection against floods of UDP queries: see docs/floods.md."""
