"""Step 2: make the structures that the reference method computes."""
