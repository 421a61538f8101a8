"""Detects problems in the results of the monitors. No I/O."""
