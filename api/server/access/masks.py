"""What readers get in place of a value that may be secret. Each function takes and returns plain JSON. Pure."""

import re
from collections.abc import Callable
from typing import Any, Final

from api.rules.wording import descriptions, logins
from api.types.history import EVENT, PROBLEM
from api.types.labels import BACKUP_COMMAND, BACKUP_REPOSITORY

HIDDEN: Final = logins.HIDDEN
_PROGRAM: Final = re.compile(r"(?!-)[\w./+\[-]+")


def show_all(value: Any) -> Any:
    """For a field without a type, all of whose content readers may see."""
    return value


def hide_all(_value: Any) -> None:
    """Readers get null."""


def hide_entries(value: list[Any] | dict[str, Any]) -> list[Any] | dict[str, Any]:
    """For a list or a mapping that clients cannot decode from null."""
    return {} if isinstance(value, dict) else []


def mask_text(value: Any) -> Any:
    """Shows only whether there is a value."""
    return HIDDEN if value else value


def mask_variables(value: list[str]) -> list[str]:
    """`NAME=VALUE`: the names."""
    return [_mask_variable(entry) for entry in value]


def _mask_variable(entry: str) -> str:
    name = logins.variable_name(entry)
    return f"{name}={HIDDEN}" if name != HIDDEN and "=" in entry else name


def mask_options(value: dict[str, Any]) -> dict[str, str]:
    """The keys. Options of volume and log drivers hold passwords and tokens."""
    return dict.fromkeys(value, HIDDEN)


def mask_arguments(value: list[str] | str) -> list[str]:
    """Compose files put the values of variables into command lines."""
    return [HIDDEN] if value else []


def mask_command(value: list[str] | str) -> list[str] | str:
    """The program without its arguments."""
    words = (value if isinstance(value, str) else " ".join(value)).split(None, 1)
    shown = [*map(_mask_program, words[:1]), *mask_arguments(words[1:])]
    return " ".join(shown) if isinstance(value, str) else shown


def _mask_program(word: str) -> str:
    """A flag or URL comes first if the image has an entrypoint, or the user thinks so."""
    if "=" in word and not word.startswith("-"):
        return _mask_variable(word)
    return word if _PROGRAM.fullmatch(word) else HIDDEN


def mask_action(value: str) -> str:
    """An event's action, without the command of an exec."""
    name, _, rest = value.partition(": ")
    return f"{name}: {mask_command(rest)}" if name.startswith("exec_") and rest else value


def mask_error(value: Any) -> Any:
    """For any text that may quote a program, the kernel or a spec: only Shoal's own description."""
    if isinstance(value, list):
        return [mask_error(element) for element in value]
    return descriptions.hide_quotation(value)


def own_text(value: Any) -> Any:
    """For URLs, and for texts that never quote an error: all but the logins in URLs."""
    if isinstance(value, list):
        return [own_text(element) for element in value]
    return logins.without_logins(value)


def whole_seconds(value: str) -> str:
    """An image's ID is a hash over its variables, its build arguments and this time. With the exact time, one hash
    would test a guess."""
    return re.sub(r"\.\d+", "", value)


def mask_origin(value: str) -> str:
    """For a URL whose path or query can hold a token."""
    return logins.origin_of(value)


def failure_reason(failure: dict[str, Any]) -> list[Any]:
    """Release 0.9.0 has recorded only the whole lines."""
    public = failure.get("PublicReason")
    return list(map(own_text, public) if public else map(mask_error, failure["Reason"]))


def problem_reason(problem: dict[str, Any]) -> str:
    return descriptions.problem_reason(problem.get("Key", ""), problem["Why"])


def timeline_reason(entry: dict[str, Any]) -> Any:
    if entry.get("Kind") == PROBLEM:
        return descriptions.problem_reason(entry.get("Action", ""), entry["Reason"])
    is_change = entry.get("Kind") == EVENT and not entry.get("TaskID")
    return own_text(entry["Reason"]) if is_change else mask_error(entry["Reason"])


def mask_proxy(value: str) -> str:
    """A proxy's URL, which needs no scheme."""
    return re.sub(r"^(\w+://)?.*@", rf"\1{HIDDEN}@", value)


def _mask_repository(value: str) -> str:
    """Release 0.2.0 accepted a password in an S3 location."""
    return logins.without_logins(value) if value.startswith("s3:") else value


_SECRET_LABELS: Final[dict[str, Callable[[str], object]]] = {
    BACKUP_COMMAND: mask_command,
    BACKUP_REPOSITORY: _mask_repository,
    # A hash over a container's variables and command, which would test guesses of them.
    "com.docker.compose.config-hash": mask_text,
}


def mask_labels(value: dict[str, str]) -> dict[str, str]:
    """Tools such as Traefik need labels unchanged. Only a few are known to reveal a password."""
    return value | {name: str(mask(value[name])) for name, mask in _SECRET_LABELS.items() if name in value}


def mask_attributes(value: dict[str, str]) -> dict[str, str]:
    """Of an event: labels, and after a reload the URLs of mirrors."""
    return {
        name: own_text(label) if name == "registry-mirrors" else label for name, label in mask_labels(value).items()
    }


def mask_filters(wanted: dict[str, list[str]]) -> dict[str, list[str]]:
    """A reader's filters are masked like the values that they test, so a right guess matches no more than a wrong
    one."""
    masks = {"label": _label_filter, "event": mask_action}
    return {name: [masks.get(name, str)(value) for value in values] for name, values in wanted.items()}


def _label_filter(wanted: str) -> str:
    name, has_value, value = wanted.partition("=")
    return f"{name}={mask_attributes({name: value})[name]}" if has_value else wanted
