"""Decides which API requests the web UI may pass on: only those that the web UI needs. Pure.

So an attacker who controls the browser can do no more than the web UI can. This is still much, because the web UI can
create services and containers. But the web UI can't read join tokens, build images or push them.
"""

import re

_REF = r"[A-Za-z0-9][A-Za-z0-9_.-]*"
_READS = (
    "info",
    "version",
    "system/df",
    "containers/json",
    f"containers/{_REF}/(json|logs|stats|top)",
    f"containers/task/{_REF}/(json|stats|top)",
    "images/json",
    "volumes",
    "swarm/volumes",
    f"networks(/{_REF})?",
    f"services(/{_REF}(/logs)?)?",
    f"nodes(/{_REF})?",
    f"tasks(/{_REF}(/logs)?)?",
    "swarm/(status|timeline|rates|logs|logs/search|alerts|site)",
    "audit",
    f"swarm/stacks/{_REF}/(revisions|value-names)",
    "secrets",
    "configs",
)
_CHANGES = (
    f"services/{_REF}/(update|promote)",
    f"swarm/stacks/{_REF}/data-plan",
    "swarm/plan",
    "swarm/volumes/(backup|snapshots|move)",
    "swarm/alerts/silences",
    f"nodes/{_REF}/update",
    f"containers/{_REF}/(start|stop|restart)",
    "(containers|images|volumes|networks|build)/prune",
    "(services|containers|images|secrets|configs)/create",
)
_REMOVALS = (
    rf"(services|containers|volumes|networks|secrets|configs)/{_REF}",
    "images/sha256:[0-9a-f]{64}",
    "swarm/alerts/silences",
)
_ALLOWED = {
    "GET": re.compile("|".join(_READS)),
    "POST": re.compile("|".join(_CHANGES)),
    "DELETE": re.compile("|".join(_REMOVALS)),
}


def is_allowed(method: str, path: str) -> bool:
    """Whether the web UI may send this request. `path`: without the API version and the leading slash."""
    pattern = _ALLOWED.get(method)
    return pattern is not None and pattern.fullmatch(path) is not None
