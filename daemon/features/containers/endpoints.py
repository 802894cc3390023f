"""The endpoints that reach other nodes, by method and route. Pure."""

from typing import Final

LIST: Final = ("GET", "/containers/json")
EXEC_CREATE: Final = ("POST", "/containers/{name}/exec")
UPLOAD: Final = ("PUT", "/containers/{name}/archive")
HIJACKING: Final = frozenset({("POST", "/containers/{name}/attach"), ("POST", "/exec/{id}/start")})
OF_EXECS: Final = frozenset({("POST", "/exec/{id}/start"), ("POST", "/exec/{id}/resize"), ("GET", "/exec/{id}/json")})
OF_ANY_CONTAINER: Final = frozenset(
    {
        *(
            ("GET", f"/containers/{{name}}/{what}")
            for what in ("json", "logs", "stats", "top", "changes", "export", "archive")
        ),
        *(("POST", f"/containers/{{name}}/{what}") for what in ("exec", "attach", "resize", "kill", "wait")),
        ("HEAD", "/containers/{name}/archive"),
        UPLOAD,
    }
)
OF_TASKS_ONLY: Final = frozenset(
    {
        *(("POST", f"/containers/{{name}}/{what}") for what in ("stop", "restart", "pause", "unpause")),
        ("DELETE", "/containers/{name:.+}"),
    }
)
"""Scripts and compose stop and remove containers by name before they create their own. They must not hit another
node's container of that name; a task's name and ID exist only once."""
FORWARDED: Final = OF_EXECS | OF_ANY_CONTAINER | OF_TASKS_ONLY
