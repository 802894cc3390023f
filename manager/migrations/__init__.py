"""Completes what earlier releases have stored, so that other code sees only today's form."""
