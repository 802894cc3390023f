"""Pure functions on service, task and network specs, shared by the control loops."""
