"""`shoal run`: a one-off task with the settings of a service (docs/reference/deployments.md).

The task belongs to a temporary service (`spec.py`). `command.py` creates it, attaches (`terminal.py`) and removes it.
"""
