"""What `script/test` runs, and when (docs/contributing/testing.md)."""
