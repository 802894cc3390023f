"""A module for each area of v1.24 section 3, with `routes(backend)`."""
