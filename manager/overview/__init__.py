"""The swarm at a glance, for the web UI and `shoal status`: summaries of objects, and a watch of their changes."""
