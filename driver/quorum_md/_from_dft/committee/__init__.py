"""Step 3: fit a committee, and measure its errors."""
