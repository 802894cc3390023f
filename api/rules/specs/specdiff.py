"""The difference between two specs of a service, a node or the swarm, as text. Pure.

The output often ends up in a CI log, so values that tend to hold passwords are hidden unless the user asks for them.
"""

import re
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from api.rules.specs.specform import normal_service
from api.rules.wording import composewords
from api.rules.wording.logins import HIDDEN, origin_of, variable_name
from api.types.base import fields_of
from api.types.labels import BUILD_KEY, SCHEDULE
from api.types.swarm import DIRECTORY, IMAGE_ID_LABEL, Mount, NodeSpec, PinnedImage, ServiceSpec, SwarmSpec

Spec = ServiceSpec | NodeSpec | SwarmSpec
SHOWN_MAX: Final = 100
"""Characters of a value."""
_CONTAINER: Final = "TaskTemplate.ContainerSpec."
_BUILD: Final = frozenset({"PinnedImage", f"ContainerLabels.{IMAGE_ID_LABEL}"})
"""The entries that have the ID of a service's build."""
_IMAGE_LABEL: Final = "Labels.com.docker.stack.image"
_DIGEST: Final = re.compile(r"(?<=@)sha256:([0-9a-f]{12})[0-9a-f]{52}$")
_ZERO_COUNTS: Final = frozenset({"replicas", "delay", "stop_grace_period"})
"""The fields in which 0 has another effect than no value."""
_HIDDEN: Final = re.compile(
    r"Env\..*|Args|Command|Healthcheck\.Test|(TaskDefaults\.)?LogDriver\.Options\..*|CAConfig\.SigningCA.*"
    r"|\w*Labels\..*(passw|secret|token|auth|command).*",
    re.IGNORECASE | re.DOTALL,
)
_FOREIGN_LABEL: Final = re.compile(r"\w*Labels\.(?!shoal\.(?!.*header)|com\.docker\.stack\.)", re.DOTALL)
"""The name of another program's label does not say whether its value is a password."""
_URL_LOGIN: Final = re.compile(r"(?<=://)[^/\s]*(?=@)|(?<=sftp:)[^/\s:@]+:(?:\S*(?=@)|(?P<no_login>\S*))")
"""A word without a login matches too, so that it is not searched again from each further `sftp:` in it."""


def describe_differences(before: Spec, after: Spec, *, show_values: bool = False) -> Iterator[str]:
    """An indented line for each field, label, variable, mount, secret and config that differs."""
    changes = {name: change for name, _, change in _iter_differences(before, after, show_values=show_values)}
    if isinstance(before, ServiceSpec) and isinstance(after, ServiceSpec):
        yield from _format_lines(before, after, changes, show_values, lambda name: name)
    else:
        yield from (f"    {name}: {change}" for name, change in changes.items())


def describe_file_differences(
    before: ServiceSpec, after: ServiceSpec, *, show_values: bool = False, has_deploy_resources: bool = False
) -> Iterator[str]:
    """As `describe_differences`, in the words of a Compose file (`composewords.py`)."""
    differences = _iter_differences(before, after, show_values=show_values, convert=composewords.value_of)
    changes = {name: change for name, _, change in differences}
    if "Image" in changes:
        changes.pop(_IMAGE_LABEL, None)  # it repeats the image's name
    key_of = partial(composewords.key_of, has_deploy_resources=has_deploy_resources)
    yield from _format_lines(before, after, changes, show_values, key_of)


def with_same_run(before: ServiceSpec, after: ServiceSpec) -> ServiceSpec:
    """Returns `before` for a comparison. `ForceUpdate` counts the runs of a schedule, and a run is no change."""
    if SCHEDULE not in before.labels or SCHEDULE not in after.labels:
        return before
    return replace(before, task_template=replace(before.task_template, force_update=after.task_template.force_update))


def _format_lines(
    before: ServiceSpec, after: ServiceSpec, changes: dict[str, str], show_values: bool, key_of: Callable[[str], str]
) -> Iterator[str]:
    if not show_values and ("Image" in changes or not _BUILD.isdisjoint(changes)):
        # These entries change together, and their digests tell a reader nothing.
        changes["Image"] = _image_change(before, after, has_other_name="Image" in changes)
        for name in (*_BUILD, f"Labels.{BUILD_KEY}"):
            changes.pop(name, None)
    for name in sorted(changes, key=key_of):
        if name != "Mounts":
            yield f"    {key_of(name)}: {changes[name]}"
        elif _mounts_by_target(before) == _mounts_by_target(after):
            yield f"    {key_of(name)}: their order has changed"
        else:
            yield from (f"    {line}" for line in _mount_differences(before, after, show_values))


def _image_change(before: ServiceSpec, after: ServiceSpec, *, has_other_name: bool) -> str:
    images = [_format_value(spec.task_template.container_spec.image, show_values=False) for spec in (before, after)]
    if not has_other_name:
        return f"another build of {images[1][:SHOWN_MAX]}"
    names = [image.partition("@")[0] for image in images]
    shortened = [_DIGEST.sub(r"\1", image) for image in images]
    # The shortest form in which they differ.
    return _describe_change(*next((texts for texts in (names, shortened) if texts[0] != texts[1]), images))


def _mount_differences(before: ServiceSpec, after: ServiceSpec, show_values: bool) -> Iterator[str]:
    old, new = _mounts_by_target(before), _mounts_by_target(after)
    for target in sorted(old.keys() | new.keys()):
        pair = old.get(target), new.get(target)
        if pair[0] != pair[1]:
            texts = [_source_text(mount) for mount in pair]
            if texts[0] == texts[1]:  # only options differ
                texts = [_format_value(mount, show_values) for mount in pair]
            yield f"{target}: {_describe_change(*texts) if texts[0] != texts[1] else 'changed'}"


def _source_text(mount: Mount | None) -> str:
    if mount is None:
        return "none"
    return (mount.source or mount.type) + (" (read-only)" if mount.read_only else "")


def _iter_differences(
    before: Spec, after: Spec, *, show_values: bool, convert: Callable[[str, Any], Any] = lambda name, value: value
) -> Iterator[tuple[str, str, str]]:
    """The name, what has happened to it, and the same with the values that may be shown."""
    old, new = _entries_by_name(before), _entries_by_name(after)
    normal_old, normal_new = _entries_by_name(_normalize_spec(before)), _entries_by_name(_normalize_spec(after))
    for name in sorted(old.keys() | new.keys()):
        if old.get(name) == new.get(name) or normal_old.get(name) == normal_new.get(name):
            continue
        texts = [_format_value(convert(name, side.get(name)), show_values) for side in (old, new)]
        verb = "added" if name not in old else "changed" if name in new else "removed"
        if texts[0] == texts[1] or (not show_values and _HIDDEN.fullmatch(name)):
            yield name, verb, verb
        else:
            yield name, verb, _describe_change(*texts)


def logged_differences(before: Spec, after: Spec) -> Iterator[str]:
    """For a log, which is kept and shipped: with a line for each mount, and without the values of a service's labels,
    except for Shoal's own."""
    if not (isinstance(before, ServiceSpec) and isinstance(after, ServiceSpec)):
        yield from (line.strip() for line in describe_differences(before, after))
        return
    old, new = (_mounts_by_target(spec) for spec in (before, after))
    for target in sorted(old.keys() | new.keys()):
        if old.get(target) != new.get(target):
            yield f"Mounts.{target}: {_describe_change(*(_mount_text(mounts.get(target)) for mounts in (old, new)))}"
    for name, verb, change in _iter_differences(before, after, show_values=False):
        if name != "Mounts":
            yield f"{name}: {verb if _FOREIGN_LABEL.match(name) else change}"


def _mounts_by_target(spec: ServiceSpec) -> dict[str, Mount]:
    return {mount.target: mount for mount in normal_service(spec).task_template.container_spec.mounts}


def _mount_text(mount: Mount | None) -> str:
    if mount is None:
        return "none"
    # A volume's options can make it a bind mount, but they may hold a password.
    driver = mount.volume_options.driver_config if mount.volume_options is not None else None
    words = [mount.type or "bind", mount.source]
    if mount.read_only:
        words.append("(read-only)")
    if driver is not None and driver.options:
        words.append(f"(options {', '.join(sorted(driver.options))})")
    return " ".join(filter(None, words))


def _normalize_spec(spec: Spec) -> Spec:
    return normal_service(spec) if isinstance(spec, ServiceSpec) else spec


def _flatten_spec(spec: msgspec.Struct, path: str = "") -> dict[str, Any]:
    """A spec's values other than defaults, by path; lists and maps are whole."""
    flat: dict[str, Any] = {}
    for field in fields_of(type(spec)):
        value = getattr(spec, field.name)
        name = f"{path}.{field.encode_name}".strip(".")
        if isinstance(value, PinnedImage):
            flat[name] = value.id
        elif isinstance(value, msgspec.Struct):
            flat |= _flatten_spec(value, name)
        elif (value or (value == 0 and field.name in _ZERO_COUNTS)) and value != field.default:
            flat[name] = value
    return flat


def _entries_by_name(spec: Spec) -> dict[str, Any]:
    if isinstance(spec, NodeSpec):
        labels = {f"Labels.{key}": text for key, text in spec.labels.items()}
        return {"Name": spec.name or None, "Role": spec.role, "Availability": spec.availability} | labels
    entries: dict[str, Any] = {}
    for path, value in _flatten_spec(spec).items():
        name = path.removeprefix(_CONTAINER).removeprefix("TaskTemplate.")
        name = "ContainerLabels" if path == f"{_CONTAINER}Labels" else name
        pin = spec.task_template.pinned_image if isinstance(spec, ServiceSpec) else None
        if name == "ContainerLabels" and pin is not None:
            value = {key: element for key, element in value.items() if element != pin.id}  # shown as PinnedImage
        elif name == "Env":
            value = _parse_variables(value)
        elif name in ("Secrets", "Configs"):
            value = {
                element["File"]["Name"]: _format_reference(element, name)
                for element in msgspec.to_builtins(value)
                if element.get("File")
            }
        entries |= (
            {f"{name}.{key}": element for key, element in value.items()} if isinstance(value, dict) else {name: value}
        )
    return entries


def _parse_variables(entries: list[str]) -> dict[str, str]:
    """Malformed entries are one value under a name that reveals nothing."""
    variables: dict[str, str] = {}
    for entry in entries:
        name = variable_name(entry)
        variables[name] = variables.get(name, "") + entry if name == HIDDEN else entry.partition("=")[2]
    return variables


def _format_reference(reference: dict[str, Any], kind: str) -> str:
    file = reference["File"]
    name = reference.get(f"{kind.removesuffix('s')}Name")
    if file.get("Mode") == DIRECTORY:
        return f"{name} (directory)"
    return f"{name} ({file.get('UID')}:{file.get('GID')} {file.get('Mode', 0):04o})"


def _format_value(value: Any, show_values: bool) -> str:
    if value is None:
        return "none"
    value = msgspec.to_builtins(value)
    text = (
        value
        if isinstance(value, str)
        else msgspec.json.encode(value if show_values else _mask_secrets(value)).decode()
    )
    return text if show_values else _URL_LOGIN.sub(lambda match: "***" if match["no_login"] is None else match[0], text)


def _mask_secrets(value: Any) -> Any:
    """The options of volume drivers have the passwords of network shares, and an external CA's URL may have a token."""
    if isinstance(value, list | tuple):
        return [_mask_secrets(element) for element in value]
    if isinstance(value, dict):
        masked = {key: "***" if key == "Options" else _mask_secrets(element) for key, element in value.items()}
        return masked | {"URL": origin_of(value["URL"])} if "URL" in value else masked
    return value


def _describe_change(*texts: str) -> str:
    """Long values are shortened to the part where they begin to differ."""
    shortest = min(map(len, texts))
    same = next((at for at, (one, other) in enumerate(zip(*texts, strict=False)) if one != other), shortest)
    start = max(same - SHOWN_MAX // 5, 0) if same > SHOWN_MAX - SHOWN_MAX // 5 else 0
    end = start + SHOWN_MAX
    prefix = "..." if start else ""
    return " -> ".join(prefix + text[start:end] + ("..." if len(text) > end else "") for text in texts)
