"""Carries out a plan, follows the rollout, and decides whether it has succeeded."""
