"""Running tasks: each task is a container, driven step by step towards the managers' desired state."""
