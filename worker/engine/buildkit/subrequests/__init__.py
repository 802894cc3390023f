"""Frontend subrequests, which analyze a Dockerfile without building it."""
