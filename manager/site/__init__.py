"""The managers' part in the backup of the whole site, and in its restore into a new swarm (docs/design/site.md)."""
