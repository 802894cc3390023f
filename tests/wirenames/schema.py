"""Describes msgspec types as lines of text that contain no Python name, and compares them with pinned lines.

A struct or enum appears under a label, such as `@Task`. The label is the class name at the time of recording, and means
nothing afterwards: classes are matched with labels by following fields from the roots. So a class or attribute can be
renamed freely as long as its encoded form stays.
"""

import re
from collections import defaultdict, deque
from collections.abc import Iterator
from typing import Any, NamedTuple

import msgspec
from msgspec import inspect as types

LABEL = re.compile(r"@\w+")
ROOT = "root"
SCALARS = {
    types.AnyType: "any",
    types.NoneType: "null",
    types.BoolType: "bool",
    types.IntType: "int",
    types.FloatType: "float",
    types.StrType: "str",
    types.BytesType: "bytes",
    types.RawType: "raw",
}
Named = types.StructType | types.EnumType | types.NamedTupleType


class Fact(NamedTuple):
    """One line, without its owner. `value` has a NUL in the place of each type in `references`."""

    key: str
    value: str = ""
    references: tuple[Named, ...] = ()


class Comparison(NamedTuple):
    lines: set[str]
    """What the code has now."""
    missing: set[str]
    """Pinned lines that a class with their label lacks."""
    classes: set[type]


def compare(roots: dict[str, Any], pinned: set[str]) -> Comparison:
    by_owner: dict[str, dict[str, str]] = defaultdict(dict)
    for line in pinned:
        owner, _, rest = line.partition(" ")
        if owner == ROOT or LABEL.fullmatch(owner):
            by_owner[owner][rest.partition(": ")[0]] = line
    labels: dict[type, str] = {}
    taken = set(by_owner)
    lines: set[str] = set()
    missing: set[str] = set()
    seen: set[tuple[str, type]] = set()
    pending = deque(((ROOT, object), fact) for fact in _root_facts(roots))
    unpinned: deque[tuple[tuple[str, type], Fact]] = deque()
    own_lines: dict[tuple[str, type], set[str]] = defaultdict(set)

    def label_of(kind: type) -> str:
        if kind in labels:
            return labels[kind]
        label = base = f"@{kind.__name__.lstrip('_')}"
        number = 1
        while label in taken:
            number += 1
            label = f"{base}{number}"
        taken.add(label)
        labels[kind] = label
        return label

    # Pinned fields come first, so that a new field of a known type gets that type's label.
    while pending or unpinned:
        known = bool(pending)
        owner, fact = (pending or unpinned).popleft()
        names = LABEL.findall(by_owner[owner[0]].get(fact.key, "").partition(": ")[2].partition(" = ")[0])
        if len(names) != len(fact.references):
            if known:
                unpinned.append((owner, fact))
                continue
            names = [label_of(reference.cls) for reference in fact.references]
        value = fact.value
        for name, reference in zip(names, fact.references, strict=True):
            value = value.replace("\0", name, 1)
            labels.setdefault(reference.cls, name)
            if (name, reference.cls) not in seen:
                seen.add((name, reference.cls))
                pending.extend(((name, reference.cls), fact) for fact in _facts(reference))
        own_lines[owner].add(f"{owner[0]} {fact.key}: {value}" if value else f"{owner[0]} {fact.key}")
    for owner, own in own_lines.items():
        lines |= own
        missing |= set(by_owner[owner[0]].values()) - own
    return Comparison(lines, missing, set(labels))


def _root_facts(roots: dict[str, Any]) -> Iterator[Fact]:
    for name, kind in sorted(roots.items()):
        yield from _typed(name, types.type_info(kind))


def _typed(key: str, kind: types.Type, suffix: str = "") -> Iterator[Fact]:
    """Tagged members of a union and values of a literal have lines of their own: adding one changes no line."""
    references: list[Named] = []
    members: list[Fact] = []

    def text(each: types.Type) -> str:
        if isinstance(each, types.Metadata):
            return text(each.type)
        if isinstance(each, types.StructType) and each.tag is not None:
            members.append(Fact(f"{key} with {each.tag_field}={each.tag}", "\0", (each,)))
            return "tagged"
        if isinstance(each, Named):
            references.append(each)
            return "\0"
        if isinstance(each, types.LiteralType):
            members.extend(Fact(f"{key} can be {value!r}") for value in each.values)
            return "literal"
        if isinstance(each, types.UnionType):
            parts = [text(member) for member in each.types]
            return " | ".join(part for at, part in enumerate(parts) if "\0" in part or part not in parts[:at])
        if isinstance(each, types.CollectionType):
            return f"[{text(each.item_type)}]"
        if isinstance(each, types.TupleType):
            return f"({', '.join(map(text, each.item_types))})"
        if isinstance(each, types.DictType):
            return f"{{{text(each.key_type)} -> {text(each.value_type)}}}"
        return SCALARS[type(each)]

    yield Fact(key, text(kind) + suffix, tuple(references))
    yield from members


def _facts(kind: Named) -> Iterator[Fact]:
    if isinstance(kind, types.EnumType):
        yield from (Fact(f"can be {member.value!r}") for member in kind.cls)
        return
    positional = isinstance(kind, types.NamedTupleType) or kind.array_like
    keys = {field.name: f"[{at}]" if positional else f".{field.encode_name}" for at, field in enumerate(kind.fields)}
    # One line for all required fields: data of an older release lacks a new one.
    yield Fact("requires", " ".join(sorted(keys[field.name] for field in kind.fields if field.required)) or "nothing")
    for field in kind.fields:
        yield from _typed(keys[field.name], field.type, "" if field.required else f" = {_default(field)}")
    # These tables name attributes, so a renamed attribute would lose its feature level.
    for name, level in getattr(kind.cls, "level", {}).items() if "level" not in keys else ():
        attribute, equals, value = name.partition("=")
        yield Fact(f"level of {keys.get(attribute, attribute)}{equals}{value}", str(level))


def _default(field: types.Field) -> str:
    """A default is part of the format: a field that has it is left out."""
    value = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    if isinstance(value, msgspec.Struct) and value == type(value)():
        return "defaults"
    return "unset" if value in (msgspec.UNSET, msgspec.NODEFAULT) else msgspec.json.encode(value).decode()
