"""`gslb maintenance`: the clients of a service get its 503 page, and its servers may be stopped."""
