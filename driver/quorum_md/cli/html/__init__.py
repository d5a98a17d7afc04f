"""The page of --report. A module for each command fills a `content.Page`; `template` writes it."""
