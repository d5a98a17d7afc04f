"""The stored results of the jobs, the kinds of jobs, and the reference systems."""
