"""Thermodynamic integration by way of a pair potential that is fitted to a state."""
