"""The durable records of the engine, each with a mirror copy."""
