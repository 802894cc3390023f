"""What the docker CLI prints by chance, with any engine."""

import re

CANCELLED_REMOVAL = re.compile(
    r'time="\S+" level=error msg="error (?:removing container|getting events).*context canceled"\n'
)
"""At API 1.24, `docker run --rm` removes the container itself. It cancels that request when it sees the event
`destroy`, which may come before the response."""
