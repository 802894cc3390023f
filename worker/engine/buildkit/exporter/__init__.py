"""The outputs of a build, and their attestations."""
