"""What the load balancing algorithms share: pickers, weights, active requests."""
