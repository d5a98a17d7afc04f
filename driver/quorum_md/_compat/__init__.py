"""Former names and formats, which released programs and stored data still use."""
