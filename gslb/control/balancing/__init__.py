"""What a region's balancer needs in the background: servers, scaling, sessions and limits."""
