"""Step 4: compute the committee's free energies, and correct them."""
