"""Show that requests get through the load balancers of a deployment."""
