"""The logs of this node's removed tasks, and searches in the logs of all its tasks."""
