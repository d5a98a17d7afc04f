"""MPI ranks, child programs and compiled libraries."""
