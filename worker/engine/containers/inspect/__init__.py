"""A container in the eyes of its users: inspect, lists, logs, figures, archives."""
