"""Node labels that both the CLI and the managers read."""

from __future__ import annotations

from typing import Final

RESTORE_AVAILABILITY_LABEL: Final = "shoal.ssh.availability"
"""While `shoal node reboot` has drained a node: the availability that the node gets back."""
