"""The input of a run: its run file, its phases with their boxes, and the choices of its folder."""
