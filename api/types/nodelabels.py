"""Node labels that both the CLI and the managers read."""

from typing import Final

RESTORE_AVAILABILITY_LABEL: Final = "shoal.ssh.availability"
"""While `shoal node reboot` has drained a node: the availability that the node gets back."""
STOPPING_MEMBERS_LABEL: Final = "shoal.ssh.stopping"
"""While `shoal node reboot` shuts a host down: the task IDs of its members of replicated services, with commas."""
