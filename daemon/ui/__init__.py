"""The web UI: shows an engine and its swarm in a browser.

`server.py` serves browsers, and `backend.py` keeps the sessions and does what browsers ask for. With `--ui` the backend
is in the daemon, and the server is an unprivileged process. With `shoal open` both are in an operator's own process.
The backend uses the daemon's public API, like every other client. `static/` holds the files that the browser loads.
"""
