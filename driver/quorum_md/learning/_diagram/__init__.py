"""A phase diagram as the goal of the loop: phases.toml with [dft] in place of [potential]."""

from .start import run_diagram

__all__ = ["run_diagram"]
