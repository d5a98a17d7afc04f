"""Former names and formats, which stored data still use."""
