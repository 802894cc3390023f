"""The site test: a proxy, a web app and PostgreSQL on a swarm of five, under faults.

See docs/contributing/testing.md.
"""
