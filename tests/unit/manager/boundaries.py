"""Requests with one boundary value each, for every field of a spec and every label. The fields come from the types."""

import copy
from collections.abc import Iterator
from typing import Any, NamedTuple

from msgspec import inspect

from api.rules.labels import runoptions
from manager.labels import names

INTEGERS = (-(2**63) - 1, -(2**63), -1, 0, 1, 2**31, 2**63 - 1, 2**64 - 1, 2**64)
FLOATS = (-1e308, 5e-324, 1, 1e308)
TEXTS = ("", " ", "\0", "é\U0001f600\n", "{{", "{{.Task.Slot}}", "-1", "9" * 30, "x" * 5000, "../..", "a=b,c:d")
LABEL_VALUES = (
    *TEXTS,
    *("0", "1", "true", "999999", "100%", "1e400", "nan", "٣", "1ns", "2562047h", "9" * 400 + "h", "-1s"),
    *("@every 1ns", "@every 320255h", "0 0 29 2 *", "*/10 2 * 3 0L", "* * * * * *", "Pacific/Kiritimati"),
    *("1-999999 cpu=1%", "0-1 cpu=" + "9" * 400 + "%", "bad:completed", "*.example.com", "secret:none", "::"),
)
CONTEXTS = {
    "shoal.schedule": {"shoal.schedule": "* * * * *", "shoal.schedule.zone": "Europe/Berlin"},
    "shoal.backup": {
        "shoal.backup": "* * * * *",
        "shoal.backup.timezone": "Europe/Berlin",
        "shoal.backup.repository": "/backups",
        "shoal.backup.secret": "key",
    },
    "shoal.volumes.": {"shoal.volumes": "move"},
    "shoal.http.": {"shoal.http.host": "a.example.com", "shoal.http.port": "80", "shoal.http.tls": "off"},
    "shoal.promote": {"shoal.canary": "1"},
}
"""The labels that a label with this prefix needs beside it."""

Path = tuple[str | int, ...]


class Case(NamedTuple):
    path: Path
    value: Any

    def __str__(self) -> str:
        return f"{'.'.join(map(str, self.path))}={self.value!r:.60}"

    def applied(self, base: dict[str, Any]) -> dict[str, Any]:
        body = node = copy.deepcopy(base)
        for key, following in zip(self.path, self.path[1:], strict=False):
            if isinstance(key, int) and not node:
                node.append({} if isinstance(following, str) else [])
            elif isinstance(key, str) and not node.get(key):
                node[key] = {} if isinstance(following, str) else []
            node = node[key]
        if isinstance(node, list):
            node[:1] = [self.value]
        else:
            node[self.path[-1]] = self.value
        return body


def fields(kind: type) -> list[Case]:
    return list(_cases(inspect.type_info(kind), ()))


def _cases(info: inspect.Type, path: Path) -> Iterator[Case]:
    match info:
        case inspect.Metadata():
            yield from _cases(info.type, path)
        case inspect.UnionType():
            yield from _cases(
                next(member_type for member_type in info.types if not isinstance(member_type, inspect.NoneType)), path
            )
        case inspect.StructType():
            for field in info.fields:
                yield from _cases(field.type, (*path, field.encode_name))
        case inspect.ListType():
            yield from _cases(info.item_type, (*path, 0))
        case inspect.DictType():
            yield from (Case(path, {text: text}) for text in TEXTS)
        case inspect.IntType():
            yield from (Case(path, value) for value in INTEGERS)
        case inspect.FloatType():
            yield from (Case(path, value) for value in FLOATS)
        case inspect.StrType() | inspect.BytesType():
            yield from (Case(path, value) for value in TEXTS)
        case inspect.BoolType():
            yield Case(path, True)
        case _:
            raise AssertionError(f"no boundary values for {info} at {path}")


def labels() -> list[Case]:
    known = [*sorted(names.NAMES), "shoal.publish.80", *(runoptions.PREFIX + name for name in runoptions._OPTIONS)]
    return [Case(("Labels",), _context(name) | {name: value}) for name in known for value in LABEL_VALUES]


def networks() -> list[Case]:
    subnets = ("0.0.0.0/0", "10.9.0.0/30", "10.9.0.0/31", "255.255.255.255/32", "224.0.0.0/4", "::/0", "fd00::/127")
    options = ("com.docker.network.driver.overlay.vxlanid_list", "com.docker.network.driver.mtu", "encrypted")
    return [
        *(Case(("IPAM", "Config", 0, key), subnet) for key in ("Subnet", "IPRange") for subnet in subnets),
        *(Case(("Options",), {key: str(value)}) for key in options for value in (*INTEGERS, *TEXTS)),
    ]


def _context(name: str) -> dict[str, str]:
    return next((found for prefix, found in CONTEXTS.items() if name.startswith(prefix)), {})
