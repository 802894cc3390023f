"""daemon.json as people save it: any Unicode form, whole numbers with a point, and faults reported with their line."""

import json
from pathlib import Path
from typing import Any

from api.errors import InvalidArgument
from base.text import decode_text_file
from daemon.config.errors import ConfigErrors
from daemon.config.options import ALL

_FORMS = {
    "text": (str, int),
    "number": (int, str),
    "switch": (bool,),
    "list": (list,),
    "map": (dict,),
    "object": (dict,),
}
_CALLED = {
    "text": "a text",
    "number": "a whole number",
    "switch": "true or false",
    "list": "a list",
    "map": "an object",
    "object": "an object",
}
_KINDS = {option.key: option.kind for option in ALL}
_OTHER_NAMES = {"graph": "data-root", "host-gateway-ips": "host-gateway-ip"}
_PROXIES = ("http-proxy", "https-proxy", "no-proxy")
_CANNOT_USE = "unable to configure the Docker daemon with file"
"""Scripts that validate daemon.json match on these words of dockerd."""


def read(path: Path, *, required: bool, refusals: ConfigErrors) -> dict[str, Any]:
    """The settings by their keys; null counts as absent. Raises InvalidArgument naming file, line and cause for an
    unreadable file; single wrong settings go to `refusals`."""
    try:
        text = decode_text_file(path.read_bytes())
    except FileNotFoundError:
        if required:
            raise InvalidArgument(f"{_CANNOT_USE} {path}: no such file") from None
        return {}
    except (OSError, ValueError) as error:
        raise InvalidArgument(f"{_CANNOT_USE} {path}: {error}") from None
    try:
        settings = json.loads(text) if text.strip() else {}
    except json.JSONDecodeError as error:
        position = f"line {error.lineno}, column {error.colno}"
        raise InvalidArgument(f"{_CANNOT_USE} {path}: {position}: {error.msg}") from None
    except RecursionError:
        raise InvalidArgument(f"{_CANNOT_USE} {path}: it is nested too deeply") from None
    if not isinstance(settings, dict):
        raise InvalidArgument(f"{_CANNOT_USE} {path}: it has to be one JSON object")
    return _check_settings(path, _flatten_settings(path, settings), refusals)


def _flatten_settings(path: Path, settings: dict[str, Any]) -> dict[str, Any]:
    """With today's names, and without null; `proxies` is an object in the file, and three flags."""
    flat: dict[str, Any] = {}
    proxies = settings.get("proxies") or {}
    if not isinstance(proxies, dict) or set(proxies) - set(_PROXIES):
        raise InvalidArgument(f"{path}: proxies must be an object with {', '.join(_PROXIES)}")
    for key, value in {**settings, **proxies}.items():
        name = _OTHER_NAMES.get(key, key)
        if key == "host-gateway-ips" and isinstance(value, list):
            value = ",".join(map(str, value))
        if name in flat:
            raise InvalidArgument(f"{path}: {name} is given twice, once as {key}")
        if value is not None and key != "proxies":
            flat[name] = value
    return flat


def _check_settings(path: Path, settings: dict[str, Any], refusals: ConfigErrors) -> dict[str, Any]:
    checked = {}
    for key, value in settings.items():
        with refusals.collect():
            checked[key] = _check_type(path, key, value)
    return checked


def _check_type(path: Path, key: str, value: Any) -> Any:
    if key not in _KINDS:
        raise InvalidArgument(
            f"{_CANNOT_USE} {path}: the following directives don't match any configuration option: {key}"
        )
    if isinstance(value, float) and value.is_integer():
        value = int(value)
    kind = _KINDS[key]
    if not isinstance(value, _FORMS[kind]) or (kind in ("number", "text") and isinstance(value, bool)):
        raise InvalidArgument(f"{path}: {key} must be {_CALLED[kind]}")
    return value
