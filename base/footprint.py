"""Imports modules without keeping the annotations of their functions.

Python keeps a function's annotations as a second function with code of its own. That is an eighth of the daemon's
memory, and nothing reads them at run time. The annotations of classes stay, because msgspec reads them.
"""

import importlib
import sys
from collections.abc import Iterable
from types import FunctionType, ModuleType


def import_module(name: str) -> ModuleType:
    """Blocking. Later imports and objects reuse the freed memory."""
    before = set(sys.modules)
    module = importlib.import_module(name)
    for imported in set(sys.modules) - before:
        _discard_annotations(list(getattr(sys.modules.get(imported), "__dict__", {}).values()), imported)
    return module


def _discard_annotations(members: Iterable[object], module: str) -> None:
    for member in members:
        if isinstance(member, FunctionType):
            member.__annotate__ = None
        elif isinstance(member, staticmethod | classmethod):
            _discard_annotations([member.__func__], module)
        elif isinstance(member, property):
            _discard_annotations([member.fget, member.fset], module)
        elif isinstance(member, type) and member.__module__ == module:
            _discard_annotations([value for value in vars(member).values() if not isinstance(value, type)], module)
