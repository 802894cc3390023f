"""Cron jobs: services that run on a schedule, and the iterations of jobs."""
