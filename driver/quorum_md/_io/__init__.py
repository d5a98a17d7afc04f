"""Reading and writing of files, and the stop signals that must not interrupt it."""
