"""The swarm at a glance, for the web UI, `shoald doctor` and metrics: summaries, node health and problems."""
