"""The composition root: flags and daemon.json, start and stop, the engine's parts joined, the node's swarm life."""

import os

VERSION = "0.11.0"
"""The release number, and its only source (docs/contributing/releasing.md)."""

# gRPC has handlers for forks, which may crash a new process before it runs its program. No process here goes on with
# gRPC after a fork. The library reads this when it is first used.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "false")
# gRPC would log every failed TLS handshake, ten a second on a host with a wrong clock. Our errors carry the reason.
os.environ.setdefault("GRPC_VERBOSITY", "ERROR")
