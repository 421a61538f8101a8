"""Circuit breakers of servers."""
