"""Reduces a JSON response to what `fields.py` shows to readers. Pure.

It works on the encoded response, so it covers every API version, and responses of other nodes. A key that the table
does not name is dropped.
"""

from collections.abc import Callable, Hashable, Iterator
from functools import cache
from inspect import isfunction
from typing import Any

import msgspec
from msgspec import inspect

from api.server.access import masks
from api.server.access.fields import FIELDS, Fields, OfObject

Mask = Callable[[Any], Any]
_UNTYPED = (inspect.AnyType, inspect.RawType, inspect.CustomType)
_SEQUENCES = (inspect.ListType, inspect.VarTupleType, inspect.SetType, inspect.FrozenSetType)


def redact_json(kind: Hashable, body: bytes) -> bytes:
    """`body`: JSON of the type `kind`."""
    return msgspec.json.encode(_mask_of(kind)(msgspec.json.decode(body)))


def name_of(struct: type) -> str:
    """Its key in `FIELDS`."""
    return f"{struct.__module__.rpartition('.')[2]}.{struct.__name__}"


@cache
def _mask_of(kind: Hashable) -> Mask:
    return _build_mask(inspect.type_info(kind))


def _build_mask(kind: inspect.Type) -> Mask:
    if isinstance(kind, inspect.StructType):
        return _struct_mask(kind)
    if isinstance(kind, _UNTYPED):
        return masks.hide_all
    part_masks = [_build_mask(part) for part in _child_types(kind)]
    inner = [mask for mask in part_masks if mask is not masks.show_all]
    if not inner:
        return masks.show_all
    if len(inner) > 1:
        return masks.hide_all  # the JSON does not say which of the types it has
    (mask,) = inner
    if isinstance(kind, _SEQUENCES):
        return lambda value: [mask(element) for element in value] if isinstance(value, list) else None
    if isinstance(kind, inspect.DictType):
        return lambda value: {key: mask(element) for key, element in value.items()} if isinstance(value, dict) else None
    return mask


def _struct_mask(kind: inspect.StructType) -> Mask:
    fields = FIELDS.get(name_of(kind.cls), Fields(""))
    known = {field.encode_name: _build_mask(field.type) for field in kind.fields if field.encode_name in fields.shown}
    of_object = {}
    for name, rule in fields.special.items():
        if isinstance(rule, OfObject):
            of_object[name] = rule.mask
        else:
            known[name] = rule if isfunction(rule) else _mask_of(rule)

    def mask(value: Any) -> Any:
        if not isinstance(value, dict):
            return None
        shown = {
            key: None if element is None else known[key](element) for key, element in value.items() if key in known
        }
        for key, object_mask in of_object.items():
            if key in value:
                shown[key] = object_mask(value)
        return shown

    def array_mask(value: Any) -> Any:
        if not isinstance(value, list):
            return None
        names = [field.encode_name for field in kind.fields][: len(value)]
        shown = mask(dict(zip(names, value, strict=False)))
        return [shown.get(name) for name in names]

    return array_mask if kind.array_like else mask


def _child_types(kind: inspect.Type) -> tuple[inspect.Type, ...]:
    match kind:
        case inspect.Metadata():
            return (kind.type,)
        case inspect.UnionType():
            return kind.types
        case inspect.TupleType():
            return kind.item_types
        case inspect.DictType():
            return (kind.value_type,)
    return (kind.item_type,) if isinstance(kind, _SEQUENCES) else ()


def find_unclassified(kind: Hashable) -> Iterator[str]:
    """The fields below `kind` that readers lose because the table does not decide on them, as `module.Struct.Key`."""
    return _find_unclassified(inspect.type_info(kind), "")


def _find_unclassified(kind: inspect.Type, where: str) -> Iterator[str]:
    if isinstance(kind, _UNTYPED):
        yield f"{where} (it has no type)"
    elif isinstance(kind, inspect.StructType):
        name = name_of(kind.cls)
        fields = FIELDS.get(name, Fields(""))
        for field in kind.fields:
            if field.encode_name in fields.shown:
                yield from _find_unclassified(field.type, f"{name}.{field.encode_name}")
            elif field.encode_name not in fields.special:
                yield f"{name}.{field.encode_name}"
        for rule in fields.special.values():
            if not isfunction(rule) and not isinstance(rule, OfObject):
                yield from find_unclassified(rule)
    for part in _child_types(kind):
        yield from _find_unclassified(part, where)
