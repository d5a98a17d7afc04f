"""Checks, reasons, advice and tables: the parts of what users are told."""
