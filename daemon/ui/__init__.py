"""The live page: shows an engine and its swarm in a browser.

`server.py` serves browsers, and `backend.py` keeps the sessions and does what browsers ask for. With `--ui` the desk is in
the daemon, and the server is a process without rights. With `shoald open` both are in an operator's own process. The
desk uses the daemon's public API, like every other client. `static/` holds the files that the browser loads.
"""
