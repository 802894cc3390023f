"""Whether this commit is slower than the last release."""
