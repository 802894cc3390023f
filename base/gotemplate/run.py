"""Fills in a template. Steps and output are bounded: templates come from clients, and the daemon waits for them."""

import inspect
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from base.gotemplate import tree
from base.gotemplate.errors import Failed, TemplateError, Unreadable
from base.gotemplate.functions import BUILTIN, Function
from base.gotemplate.values import Record, format_output, go_type_name, is_truthy

OUTPUT_MAX: Final = 10_000_000
"""Characters that a template makes, and hands to functions."""
STEPS_MAX: Final = 300_000
DEPTH_MAX: Final = 50
"""Templates that include each other."""
_LAZY: Final = ("and", "or")


class Budget:
    """What is left of the limits. The texts of one request share it."""

    def __init__(self) -> None:
        self.steps, self.characters = STEPS_MAX, OUTPUT_MAX


def fill(text: str, data: object, functions: Mapping[str, Function] | None = None, budget: Budget | None = None) -> str:
    """The text with its actions done.

    Args:
        functions: beside those that every template has; they take texts, and raise Failed.

    Raises: Unreadable, or another TemplateError if an action fails.
    """
    offered = {**BUILTIN, **(functions or {})}
    try:
        templates = tree.parse(text, offered.keys() | set(_LAZY))
    except TemplateError as error:
        raise Unreadable(error.start, error.action, error.reason) from None
    run = _Run(templates, offered, budget or Budget())
    run.execute_template("", data)
    return "".join(run.output)


class _Left(Exception):
    """`break` or `continue`."""

    def __init__(self, kind: str) -> None:
        self.kind = kind


class _Run:
    def __init__(
        self, templates: Mapping[str, Sequence[tree.Node]], functions: Mapping[str, Function], budget: Budget
    ) -> None:
        self.output: list[str] = []
        self._templates = templates
        self._functions = functions
        self._variables: list[tuple[str, object]] = []
        self._signatures: dict[Function, inspect.Signature] = {}
        self._budget, self._depth = budget, 0

    def execute_template(self, name: str, data: object) -> None:
        if name not in self._templates:
            raise Failed("no such template")
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise Failed(f"more than {DEPTH_MAX} nested templates")
        variables, self._variables = self._variables, [("$", data)]
        self._execute_nodes(self._templates[name], data)
        self._variables = variables
        self._depth -= 1

    def _execute_nodes(self, nodes: Sequence[tree.Node], dot: object) -> None:
        known = len(self._variables)
        for node in nodes:
            if isinstance(node, str):
                self._write(node)
                continue
            try:
                self._execute_node(node, dot)
            except Failed as error:
                raise node.action.error(error.reason) from None
        del self._variables[known:]

    def _execute_node(self, node: tree.Show | tree.Branch | tree.Include | tree.Jump, dot: object) -> None:
        self._count_step()
        if isinstance(node, tree.Show):
            value = self._evaluate_pipe(node.pipe, dot)
            if not node.pipe.variables:
                self._write(format_output(value))
        elif isinstance(node, tree.Include):
            self.execute_template(node.name, None if node.pipe is None else self._evaluate_pipe(node.pipe, dot))
        elif isinstance(node, tree.Jump):
            raise _Left(node.kind)
        elif node.kind == "range":
            self._execute_range(node, dot)
        else:
            known = len(self._variables)
            value = self._evaluate_pipe(node.pipe, dot)
            if is_truthy(value):
                self._execute_nodes(node.body, value if node.kind == "with" else dot)
            else:
                self._execute_nodes(node.otherwise, dot)
            del self._variables[known:]

    def _execute_range(self, node: tree.Branch, dot: object) -> None:
        known = len(self._variables)
        names, new = node.pipe.variables, node.pipe.new
        has_entries = False
        for key, value in _iter_entries(self._command_line(node.pipe, dot)):
            has_entries = True
            self._count_step()
            for name, assigned in zip(names, (key, value)[-len(names) :] if names else (), strict=True):
                self._assign_variable(name, assigned, new=new)
            try:
                self._execute_nodes(node.body, value)
            except _Left as left:
                if left.kind == "break":
                    break
            finally:
                del self._variables[known:]
        if not has_entries:
            self._execute_nodes(node.otherwise, dot)

    # --- values -----------------------------------------------------------------------------------------------------

    def _evaluate_pipe(self, pipe: tree.Pipe, dot: object) -> object:
        value = self._command_line(pipe, dot)
        for name in pipe.variables:
            self._assign_variable(name, value, new=pipe.new)
        return value

    def _command_line(self, pipe: tree.Pipe, dot: object) -> object:
        value: object = None
        for number, command in enumerate(pipe.commands):
            value = self._evaluate_command(command, dot, [value] if number else [])
        return value

    def _evaluate_command(self, command: Sequence[tree.Operand], dot: object, last: list[object]) -> object:
        first, rest = command[0], command[1:]
        if isinstance(first, tree.Function):
            if first.name in _LAZY:
                return self._evaluate_short_circuit(first.name, rest, dot, last)
            return self._call_function(
                self._functions[first.name], [self._evaluate_operand(argument, dot) for argument in rest] + last
            )
        if first == tree.Constant(None):
            raise Failed("nil is not a command")
        value = self._evaluate_operand(first, dot, called=True)
        if callable(value):
            return self._call_function(value, [self._evaluate_operand(argument, dot) for argument in rest] + last)
        if rest or last:
            raise Failed("only functions take arguments")
        return value

    def _evaluate_short_circuit(
        self, name: str, rest: Sequence[tree.Operand], dot: object, last: list[object]
    ) -> object:
        """`and` and `or` end with the first argument that decides."""
        if not rest and not last:
            raise Failed(f"{name} needs a value")
        value: object = None
        for operand in rest:
            value = self._evaluate_operand(operand, dot)
            if is_truthy(value) == (name == "or"):
                return value
        return last[0] if last else value

    def _call_function(self, function: Function, arguments: list[object]) -> object:
        self._count_step()
        if function not in self._signatures:
            self._signatures[function] = inspect.signature(function)
        try:
            self._signatures[function].bind(*arguments)
        except TypeError:
            raise Failed("wrong number of arguments") from None
        for argument in arguments:  # before the call, which may join them
            if isinstance(argument, str):
                self._count_output(argument)
        value = function(*arguments)
        if isinstance(value, str):
            self._count_output(value)
        return value

    def _evaluate_operand(self, operand: tree.Operand, dot: object, *, called: bool = False) -> object:
        """`called`: a function that the data has may be the result."""
        self._count_step()
        if isinstance(operand, tree.Constant):
            return operand.value
        if isinstance(operand, tree.Dot):
            return dot
        if isinstance(operand, tree.Variable):
            return next(value for name, value in reversed(self._variables) if name == operand.name)
        if isinstance(operand, tree.Function):
            return self._evaluate_command([operand], dot, [])
        if isinstance(operand, tree.Pipe):
            return self._evaluate_pipe(operand, dot)
        value = self._evaluate_operand(operand.of, dot)
        for number, name in enumerate(operand.names, 1):
            value = _get_field(value, name)
            if callable(value) and not (called and number == len(operand.names)):
                value = self._call_function(value, [])
        return value

    def _assign_variable(self, name: str, value: object, *, new: bool) -> None:
        if new:
            self._variables.append((name, value))
            return
        position = max(number for number, (known, _) in enumerate(self._variables) if known == name)
        self._variables[position] = (name, value)

    # --- bounds -----------------------------------------------------------------------------------------------------

    def _count_step(self) -> None:
        self._budget.steps -= 1
        if self._budget.steps < 0:
            raise Failed(f"more than {STEPS_MAX} steps")

    def _count_output(self, text: str) -> None:
        self._budget.characters -= len(text)
        if self._budget.characters < 0:
            raise Failed(f"larger than {OUTPUT_MAX} characters, including the input of functions")

    def _write(self, text: str) -> None:
        self._count_output(text)
        self.output.append(text)


def _iter_entries(value: object) -> Iterator[tuple[object, object]]:
    if isinstance(value, int) and not isinstance(value, bool):
        return ((number, number) for number in range(value))
    if isinstance(value, Mapping) and not isinstance(value, Record):
        return ((key, value[key]) for key in sorted(value))
    if isinstance(value, Sequence) and not isinstance(value, str):
        return enumerate(value)
    if value is None:
        return iter(())
    raise Failed("range needs a list, a map or a number")


def _get_field(value: object, name: str) -> object:
    if not isinstance(value, Mapping):
        raise Failed(f"a {go_type_name(value)} has no fields")
    try:
        return value[name]
    except KeyError:
        names = f", only {', '.join(value)}" if isinstance(value, Record) else ""
        raise Failed(f"there is no such {'field' if names else 'entry'}{names}") from None
