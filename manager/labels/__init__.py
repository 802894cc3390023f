"""The `shoal.*` service labels, which configure what Docker's API has no field for."""
