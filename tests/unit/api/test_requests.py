"""Nothing that a document lets clients ask for is passed over by chance: handlers read it, or it is refused by name, or
dockerd does nothing with it, either."""

import importlib
import inspect
import pkgutil
from annotationlib import Format
from collections.abc import Iterator
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any
from unittest.mock import MagicMock

import msgspec
import yaml
from msgspec import inspect as shapes

from api.server import routers
from api.server.http import Route
from api.types.since import Version, parse
from api.wire import versions

DATA = Path(__file__).parents[2] / "conformance"


def documented() -> Iterator[tuple[str, str, Version]]:
    """(endpoint, parameter or field, its first version)."""
    endpoint, version = "", versions.OLDEST
    for line in (DATA / "requests.txt").read_text().splitlines():
        if line.startswith("#") or not line:
            continue
        if not line.startswith(" "):
            endpoint = line
            continue
        for word in line.split():
            if word.startswith("1."):
                version = parse(word)
            else:
                yield endpoint, word, version


@cache
def served() -> dict[str, Route]:
    """All endpoints, by method and path; names in paths are as `{}`."""
    found: dict[str, Route] = {}
    for module in pkgutil.iter_modules(routers.__path__):
        make = importlib.import_module(f"{routers.__name__}.{module.name}").routes
        parameters = inspect.signature(make, annotation_format=Format.STRING).parameters
        for route in make(*(MagicMock() for _ in parameters)):
            found.setdefault(f"{route.method} {plain(route.path)}", route)
    return found


def plain(path: str) -> str:
    return "/".join("{}" if part.startswith("{") else part for part in path.split("/"))


class Reach:
    """The texts and the bodies in the code that a handler can reach in the API's own modules."""

    def __init__(self, handler: Any) -> None:
        self.texts: set[str] = set()
        self.bodies: set[type[msgspec.Struct]] = set()
        self._seen: set[Any] = set()
        self._follow(handler)

    def _follow(self, found: Any) -> None:
        if isinstance(found, str):
            self.texts.add(found)
        elif isinstance(found, tuple | list | frozenset | set | dict):
            for function in found:
                self._follow(function)
        elif isinstance(found, type) and issubclass(found, msgspec.Struct):
            self.bodies.add(found)
        elif isinstance(found, FunctionType) and found.__module__.startswith("api.") and found not in self._seen:
            self._seen.add(found)
            for cell in found.__closure__ or ():
                self._follow(cell.cell_contents)
            self._read(found.__code__, found.__globals__)

    def _read(self, code: CodeType, names: dict[str, Any]) -> None:
        for constant in code.co_consts:
            if isinstance(constant, CodeType):
                self._read(constant, names)
            else:
                self._follow(constant)
        for name in code.co_names:
            self._follow(names.get(name))


def knows(kind: shapes.Type, path: list[str]) -> bool:
    """Whether a body has the field, refuses it by name, or takes anything in its place."""
    match kind:
        case shapes.Metadata():
            return knows(kind.type, path)
        case shapes.UnionType():
            return any(
                knows(member_type, path) for member_type in kind.types if not isinstance(member_type, shapes.NoneType)
            )
        case shapes.ListType() | shapes.VarTupleType():
            return knows(kind.item_type, path)
        case shapes.DictType():
            return path[0] != "*" or len(path) == 1 or knows(kind.value_type, path[1:])
        case shapes.StructType():
            if path[0].lower() in (name.lower() for name in getattr(kind.cls, "unserved", {})):
                return True
            field = next((field for field in kind.fields if field.encode_name.lower() == path[0].lower()), None)
            return field is not None and (len(path) == 1 or knows(field.type, path[1:]))
    return isinstance(kind, shapes.AnyType)


@cache
def shape(body: type[msgspec.Struct]) -> shapes.Type:
    return shapes.type_info(body)


def test_every_request_parameter_and_field_is_accounted_for() -> None:
    """After a raise of `NEWEST`, this names what the new version brought and nobody reads yet."""
    passed_over = yaml.safe_load((DATA / "passed_over.yaml").read_text())
    missing = []
    needless = set(passed_over)
    reached: dict[str, Reach] = {}
    for endpoint, name, version in documented():
        if version > versions.NEWEST:
            continue
        method, path = endpoint.split()
        route = served().get(f"{method} {plain(path)}")
        assert route is not None, f"{endpoint} is not served"
        reach = reached.setdefault(endpoint, Reach(route.handler))
        if name.startswith("?"):
            fine = name[1:] in reach.texts
        else:
            fine = any(knows(shape(body), name.split(".")) for body in reach.bodies)
        if not fine:
            reasons = {pattern for pattern in passed_over if fnmatchcase(f"{endpoint} {name}", pattern)}
            needless -= reasons
            if not reasons:
                missing.append(f"{endpoint} {name}, of {versions.format_version(version)}")
    assert not missing, "\n".join(missing)
    assert not needless, needless


def test_a_parameter_and_a_field_that_nobody_reads_are_found() -> None:
    route = served()["POST /containers/create"]
    reach = Reach(route.handler)
    assert "name" in reach.texts
    assert "nobody-reads-this" not in reach.texts
    (body,) = (body for body in reach.bodies if body.__name__ == "CreateBody")
    kind = shapes.type_info(body)
    assert knows(kind, ["HostConfig", "Mounts", "BindOptions", "Propagation"])
    assert not knows(kind, ["HostConfig", "Mounts", "BindOptions", "Nobody"])
    assert not knows(kind, ["NetworkingConfig", "EndpointsConfig", "*", "Nobody"])
