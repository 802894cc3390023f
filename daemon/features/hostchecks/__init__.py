"""The checks that a node runs on its own host, and reports to the managers."""
