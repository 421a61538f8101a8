"""`gslb pause`: the requests of a service wait while its primary database changes."""
