"""Manual failback: when a region is held, and what a hold does."""
