"""Circuit breakers of servers, pools and routes."""
