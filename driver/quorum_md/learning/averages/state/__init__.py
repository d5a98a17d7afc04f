"""The state of a loop in its folder: rounds, values and verifications."""
