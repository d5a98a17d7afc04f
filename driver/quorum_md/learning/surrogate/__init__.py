"""`quorum phases` with a given potential, which runs directly or by way of a surrogate."""
