"""What `script/test` runs, and when (docs/TESTING.md)."""
