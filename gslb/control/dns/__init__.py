"""What DNS needs in the background: dynamic updates, DNSSEC, flood protection and claims."""
