"""A lint rule: on real hosts, only a `timed` test may wait for less than the common deadline.

A shorter limit fails on a busy machine although the product is right. Where the number is no such limit, because the
test expects it to run out or tries again, a comment `# duration: REASON` on or above its line says so.
"""

import ast
from collections.abc import Iterator

from lab.wait import DEADLINE_S

EXEMPTION = "# duration: "
_PARAMETERS = ("timeout", "timeout_s", "within_s")
_WAITS = ("wait", "wait_for", "timeout", "join", "result", "until", "until_text")
"""Functions whose last positional argument is a limit, if it is a number."""


def private_limits(source: str) -> list[ast.expr]:
    """The numbers, and names of the module's constants, that break the rule."""
    module, lines = ast.parse(source), ["", *source.splitlines()]
    constants = {ast.unparse(node.targets[0]): node.value for node in module.body if isinstance(node, ast.Assign)}
    if "pytestmark" in constants and is_timed(constants["pytestmark"]):
        return []

    def is_exempt(node: ast.expr) -> bool:
        return EXEMPTION in lines[node.lineno] or lines[node.lineno - 1].lstrip().startswith(EXEMPTION)

    found = []
    for limit in _limits(module):
        value = constants.get(limit.id, limit) if isinstance(limit, ast.Name) else limit
        if _is_short(value) and not is_exempt(limit) and not is_exempt(value):
            found.append(limit)
    return found


def _is_short(value: ast.expr) -> bool:
    """Up to a second is the interval of a poll, or a wait for something that must not happen."""
    return isinstance(value, ast.Constant) and isinstance(value.value, int | float) and 1 < value.value < DEADLINE_S


def is_timed(markers: ast.expr) -> bool:
    return any(isinstance(node, ast.Attribute) and node.attr == "timed" for node in ast.walk(markers))


def _limits(node: ast.AST) -> Iterator[ast.expr]:
    match node:
        case ast.FunctionDef() | ast.AsyncFunctionDef() if any(map(is_timed, node.decorator_list)):
            return
        case ast.keyword(arg=name) if name in _PARAMETERS:
            yield node.value
        case ast.Call(func=ast.Attribute(attr=name), args=[*_, last]) if name in _WAITS:
            yield last
        case ast.BinOp(left=ast.Call(func=ast.Attribute(attr="monotonic")), op=ast.Add()):
            yield node.right
        case ast.arguments():
            parameters, defaults = [*node.args, *node.kwonlyargs], [*node.defaults, *node.kw_defaults]
            for parameter, default in zip(reversed(parameters), reversed(defaults), strict=False):
                if default is not None and parameter.arg in _PARAMETERS:
                    yield default
    for child in ast.iter_child_nodes(node):
        yield from _limits(child)
