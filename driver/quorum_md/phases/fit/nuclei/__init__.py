"""The contribution of quantum nuclei to a free energy."""
