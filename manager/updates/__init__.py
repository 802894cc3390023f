"""What a change of its spec does to a service: canaries, rollback targets, and tasks that have not started."""
