"""The socket of this host's daemon, and how the docker CLI reaches it. Pure."""

from pathlib import PurePosixPath
from typing import Final

DEFAULT_HOST: Final = "unix:///run/shoal/shoal.sock"
DOCKER: Final = f"docker -H {DEFAULT_HOST}"
"""For hints that are meant for one host. Plain `docker` reaches dockerd on a host that also has that, and the context's
manager on a laptop, so a prune or a removal would destroy the wrong data. This fails wherever Shoal does not run."""
DOCKER_SOCKET: Final = "/run/docker.sock"
"""The docker CLI's default."""
LINK_CONFIG: Final = "/etc/tmpfiles.d/shoal-docker-socket.conf"
"""Makes `DOCKER_SOCKET` a link to Shoal's socket at each boot. `shoal node add` writes it."""
SOCKET_DROP_IN: Final = PurePosixPath("/etc/systemd/system") / "shoald.socket.d" / "docker.conf"
"""Makes systemd listen on `DOCKER_SOCKET` too. `shoal install --docker-socket` writes it."""
