"""Parses a template into a tree."""

from collections.abc import Container, Sequence
from typing import Final

import msgspec

from base.gotemplate.errors import Failed
from base.gotemplate.tokens import Action, Token, parse_number, split, unquote

DEPTH_MAX: Final = 100
"""Blocks and parentheses inside each other."""
ACTIONS_MAX: Final = 20_000
"""Reading so many takes most of a second."""
VARIABLES_MAX: Final = 200
"""In sight of each other: they are searched one by one."""


class Constant(msgspec.Struct, frozen=True):
    value: object


class Dot(msgspec.Struct, frozen=True):
    """The current value."""


class Variable(msgspec.Struct, frozen=True):
    name: str


class Function(msgspec.Struct, frozen=True):
    name: str


class Field(msgspec.Struct, frozen=True):
    of: Operand
    names: tuple[str, ...]


class Pipe(msgspec.Struct, frozen=True):
    """Commands, each with the result of the one before as its last argument."""

    commands: tuple[tuple[Operand, ...], ...]
    variables: tuple[str, ...] = ()
    """They get the result."""
    new: bool = False
    """Whether these variables begin here."""


type Operand = Constant | Dot | Variable | Function | Field | Pipe


class Show(msgspec.Struct, frozen=True):
    action: Action
    pipe: Pipe


class Branch(msgspec.Struct, frozen=True):
    action: Action
    kind: str
    """`if`, `with` or `range`."""
    pipe: Pipe
    body: Sequence[Node]
    otherwise: Sequence[Node]


class Include(msgspec.Struct, frozen=True):
    """`template` or `block`: another template's text in this place."""

    action: Action
    name: str
    pipe: Pipe | None


class Jump(msgspec.Struct, frozen=True):
    action: Action
    kind: str
    """`break` or `continue`."""


type Node = str | Show | Branch | Include | Jump


def parse(text: str, functions: Container[str]) -> dict[str, Sequence[Node]]:
    """The template under the name "", and those that it defines. Raises TemplateError."""
    return _Parser(text, functions).parse()


class _Parser:
    def __init__(self, text: str, functions: Container[str]) -> None:
        self._pieces = split(text)
        self._functions = functions
        self._defined: dict[str, Sequence[Node]] = {}
        self._variables = ["$"]
        self._loops = 0
        self._depth = 0
        self._actions = 0

    def parse(self) -> dict[str, Sequence[Node]]:
        nodes, closing = self._parse_body()
        if closing is not None:
            raise closing.error(f"unexpected {closing.tokens[0].text}")
        return {**self._defined, "": nodes}

    def _parse_body(self) -> tuple[list[Node], Action | None]:
        """The nodes up to the next `end` or `else` of this depth, and that action."""
        nodes: list[Node] = []
        for piece in self._pieces:
            if isinstance(piece, str):
                if piece:
                    nodes.append(piece)
            elif not piece.comment:
                try:
                    if piece.tokens and piece.tokens[0].text in ("end", "else"):
                        return nodes, piece
                    node = self._parse_node(piece)
                except Failed as error:
                    raise piece.error(error.reason) from None
                if node is not None:
                    nodes.append(node)
        return nodes, None

    def _parse_node(self, action: Action) -> Node | None:
        self._actions += 1
        if self._actions > ACTIONS_MAX:
            raise Failed(f"more than {ACTIONS_MAX} actions")
        line = _Line(action.tokens)
        word = line.next().text if line.kind == "word" else ""
        if word in ("if", "with", "range"):
            return self._parse_branch(action, word, line)
        if word in ("break", "continue") and line.kind == "":
            if not self._loops:
                raise Failed(f"{word} outside of range")
            return Jump(action, word)
        if word in ("define", "block", "template"):
            return self._parse_template(action, word, line)
        return Show(action, self._parse_whole_pipe(_Line(action.tokens)))

    def _parse_branch(self, action: Action, kind: str, line: _Line) -> Branch:
        self._increase_depth()
        known = len(self._variables)
        pipe = self._parse_whole_pipe(line, ranging=kind == "range")
        self._loops += kind == "range"
        body, closing = self._parse_body()
        self._loops -= kind == "range"
        otherwise: Sequence[Node] = ()
        if closing is not None and closing.tokens[0].text == "else":
            rest = _Line(closing.tokens[1:])
            if rest.text in ("if", "with") and rest.text == kind:
                # The `end` of the inner branch is this one's, too.
                rest.next()
                otherwise = [self._parse_branch(closing, kind, rest)]
                closing = None
            else:
                rest.must_end()
                otherwise, closing = self._parse_body()
                self._require_end(action, closing)
        else:
            self._require_end(action, closing)
        del self._variables[known:]
        self._depth -= 1
        return Branch(action, kind, pipe, body, otherwise)

    def _parse_template(self, action: Action, word: str, line: _Line) -> Node | None:
        if line.kind != "text":
            raise Failed(f"{word} needs a name in quotes")
        name = unquote(line.next().text)
        if word == "template":
            return Include(action, name, self._parse_whole_pipe(line) if line.kind else None)
        pipe = None
        if word == "define":
            if self._depth:
                raise Failed("define must be at the top level")
            line.must_end()
        else:
            pipe = self._parse_whole_pipe(line)
        self._increase_depth()
        variables, loops = self._variables, self._loops
        self._variables, self._loops = ["$"], 0
        nodes, closing = self._parse_body()
        self._require_end(action, closing)
        self._variables, self._loops = variables, loops
        self._depth -= 1
        self._defined[name] = nodes
        return None if word == "define" else Include(action, name, pipe)

    def _require_end(self, action: Action, closing: Action | None) -> None:
        if closing is None:
            raise action.error("missing {{end}}")
        if len(closing.tokens) > 1 or closing.tokens[0].text != "end":
            raise closing.error("expected {{end}}")

    def _increase_depth(self) -> None:
        self._depth += 1
        if self._depth > DEPTH_MAX:
            raise Failed(f"more than {DEPTH_MAX} nested blocks")

    # --- inside an action -------------------------------------------------------------------------------------------

    def _parse_whole_pipe(self, line: _Line, *, ranging: bool = False) -> Pipe:
        """The rest of an action."""
        pipe = self._parse_pipe(line, ranging=ranging)
        line.must_end()
        return pipe

    def _parse_pipe(self, line: _Line, *, ranging: bool = False) -> Pipe:
        names, sign = line.take_assignment(2 if ranging else 1)
        if sign == "=":
            for name in names:
                self._require_defined(name)
        commands = [self._parse_command(line)]
        while line.text == "|":
            line.next()
            commands.append(self._parse_command(line))
        if sign == ":=":
            self._variables += names
            if len(self._variables) > VARIABLES_MAX:
                raise Failed(f"more than {VARIABLES_MAX} variables")
        return Pipe(tuple(commands), tuple(names), sign == ":=")

    def _parse_command(self, line: _Line) -> tuple[Operand, ...]:
        operands: list[Operand] = []
        while line.kind and line.text not in ("|", ")"):
            if operands and not line.apart:
                raise Failed("space is missing between two values")
            operands.append(self._parse_operand(line))
        if not operands:
            raise Failed("a value is missing")
        return tuple(operands)

    def _parse_operand(self, line: _Line) -> Operand:
        token = line.next()
        operand: Operand
        fields: list[str] = []
        if token.kind == "text":
            operand = Constant(unquote(token.text))
        elif token.kind == "number":
            operand = Constant(parse_number(token.text))
        elif token.kind == "variable":
            self._require_defined(token.text)
            operand = Variable(token.text)
        elif token.kind == "field":
            operand, fields = Dot(), [token.text[1:]]
        elif token.kind == "word":
            operand = self._parse_word(token.text)
        elif token.text == ".":
            operand = Dot()
        elif token.text == "(":
            operand = self._parse_parentheses(line)
        else:
            raise Failed("a value is missing")
        while line.kind == "field" and not line.apart:
            fields.append(line.next().text[1:])
        return Field(operand, tuple(fields)) if fields else operand

    def _parse_parentheses(self, line: _Line) -> Pipe:
        self._increase_depth()
        pipe = self._parse_pipe(line)
        if line.text != ")":
            raise Failed("a closing parenthesis is missing")
        line.next()
        self._depth -= 1
        return pipe

    def _parse_word(self, word: str) -> Operand:
        constants = {"true": True, "false": False, "nil": None}
        if word in constants:
            return Constant(constants[word])
        if word not in self._functions:
            raise Failed("function not defined")
        return Function(word)

    def _require_defined(self, name: str) -> None:
        if name not in self._variables:
            raise Failed("undefined variable")


class _Line:
    """The tokens of an action, and a position in them."""

    def __init__(self, tokens: Sequence[Token]) -> None:
        self._tokens = tokens
        self._at = 0

    def _current_token(self) -> Token:
        return self._tokens[self._at] if self._at < len(self._tokens) else Token("", "", True)

    @property
    def kind(self) -> str:
        """Empty at the end."""
        return self._current_token().kind

    @property
    def text(self) -> str:
        """Of a text in quotes: with them."""
        return self._current_token().text

    @property
    def apart(self) -> bool:
        return self._current_token().apart

    def next(self) -> Token:
        token = self._current_token()
        self._at += 1
        return token

    def must_end(self) -> None:
        if self.kind:
            raise Failed("unexpected text at the end of the action")

    def take_assignment(self, names_max: int) -> tuple[list[str], str]:
        """The variables that begin an assignment, and its sign; nothing, and no step, where there is none."""
        ahead = self._tokens[self._at : self._at + 2 * names_max]
        for count in range(1, names_max + 1):
            names, commas = ahead[: 2 * count : 2], ahead[1 : 2 * count - 1 : 2]
            sign = ahead[2 * count - 1].text if len(ahead) >= 2 * count else ""
            if (
                sign in ("=", ":=")
                and all(name.kind == "variable" for name in names)
                and all(token.text == "," for token in commas)
            ):
                self._at += 2 * count
                return [name.text for name in names], sign
        return [], ""
