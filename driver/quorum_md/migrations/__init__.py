"""Conversions of what earlier releases have stored. All other code knows only today's formats."""
