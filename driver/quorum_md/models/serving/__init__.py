"""One copy of a model in a process of its own, which evaluates many simulations in batches."""
