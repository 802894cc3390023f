"""Tests for an emulated arm64 machine."""
