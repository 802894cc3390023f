"""Prometheus metrics (`--metrics-addr`)."""
