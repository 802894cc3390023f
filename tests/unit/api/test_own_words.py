"""Readers and alert receivers get every reason that the managers write. The reasons are found in the source."""

import ast
import itertools
import re
from collections.abc import Iterator

from api.rules.wording import descriptions
from base.programs import quote_last_line
from lab.paths import ROOT
from manager.spec.checks import CHECKS

STORED = re.compile(r"(^|_)(err|error|waiting|blocked|notice|reason|pinned|loss|explain|unavailable)$")
"""The names of the fields, variables and functions that have such a reason."""
CONSTRUCTORS = {"swarm_problem": 2, "node_problem": 3, "service_problem": 3, "AcmeError": 0, "NodeLimit": 1}
"""The position of the reason among the arguments."""
NOT_FILTERED = ("alerts/api.py", "balance.py", "rebalancer.py", "canary.py", "overview/status.py")
"""Their texts reach administrators only, or readers in full."""
VALUES = ("1", "it is down", "/1", "1 s", "https://ca.test/1", "volume 1 is gone", "volume 1", "shoal.exclusive")
"""What a placeholder may stand for."""


def texts(node: ast.AST | None, scope: ast.AST) -> Iterator[list[str | None]]:
    """The texts that an expression may have, in parts. None is a placeholder."""
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield [node.value]
    elif isinstance(node, ast.JoinedStr):
        yield [part.value if isinstance(part, ast.Constant) else None for part in node.values]
    elif isinstance(node, ast.IfExp):
        yield from itertools.chain(texts(node.body, scope), texts(node.orelse, scope))
    elif isinstance(node, ast.BoolOp):
        yield from (text for value in node.values for text in texts(value, scope))
    elif isinstance(node, ast.Name):
        for assignment in ast.walk(scope):
            if isinstance(assignment, ast.Assign) and ast.unparse(assignment.targets[0]) == node.id:
                yield from texts(assignment.value, ast.Pass())


def reasons(function: ast.FunctionDef | ast.AsyncFunctionDef) -> Iterator[ast.AST | None]:
    for node in ast.walk(function):
        if (
            (isinstance(node, ast.Return) and STORED.search(function.name))
            or (isinstance(node, ast.keyword) and STORED.search(node.arg or ""))
            or (isinstance(node, ast.Assign) and STORED.search(ast.unparse(node.targets[0])))
        ):
            yield node.value
        elif isinstance(node, ast.Call) and (position := CONSTRUCTORS.get(ast.unparse(node.func))) is not None:
            check = node.args[0].value if node.args and isinstance(node.args[0], ast.Constant) else ""
            if check in descriptions.QUOTING_CHECKS or not ast.unparse(node.func).endswith("_problem"):
                yield from node.args[position : position + 1]
                yield from (keyword.value for keyword in node.keywords if keyword.arg == "why")


def is_shown(parts: list[str | None]) -> bool:
    """Sentence by sentence, because the combinations of all placeholders would be too many."""
    template = "".join("\0" if part is None else part for part in parts).lstrip(":;, ")
    for sentence in template.split(". "):
        pieces = [[piece] if piece != "\0" else VALUES for piece in re.split("(\0)", sentence)]
        if all(descriptions.hide_quotation(text) != text for text in map("".join, itertools.product(*pieces))):
            return False
    return True


def test_no_reason_that_the_managers_write_is_hidden():
    found = {}
    for path in sorted((ROOT / "manager").rglob("*.py")):
        for function in () if str(path).endswith(NOT_FILTERED) else ast.walk(ast.parse(path.read_text())):
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
                for parts in (parts for reason in reasons(function) for parts in texts(reason, function)):
                    text = "".join("{}" if part is None else part for part in parts)
                    found[f"{path.relative_to(ROOT)}: {text}"] = is_shown(parts)
    assert len(found) > 50
    hidden = [text for text, shown in found.items() if not shown]
    assert not hidden, "\n".join(["add these clauses to api/rules/wording/descriptions.py:", *hidden])


def test_the_last_message_of_a_program_is_hidden_but_not_the_time_limit():
    for own in ("lego did not finish within 3600 s", "restic backup made no progress for 120 s"):
        shown = descriptions.hide_quotation(own + quote_last_line("token hunter2"))
        assert shown == f"{own}. Its last message: {descriptions.HIDDEN}"


def test_each_check_says_whether_its_reasons_quote_errors():
    assert sorted([*descriptions.OWN_CHECKS, *descriptions.QUOTING_CHECKS]) == sorted(CHECKS)


def test_readers_see_why_a_deployment_has_failed():
    for line in (
        "shop_web: failed, rolled back",
        "https://shop.test/api worked before it, and 20 s after it: 500 Internal Server Error",
        "port 8080/tcp worked before it, and 60 s after it: refuses connections",
        "shop_worker: a task of the new version has crashed",
        "the addresses of shop work",
        "shop is still down at https://shop.test, as before this deployment. Its other addresses work",
        "shop is still down at https://shop.test, port 80/tcp. Not rolled back: shop_db, shop_php, because it has "
        "writable data and another image, which may have upgraded the files. To go back, run shoal rollback shop",
        "shop was restored, apart from jobs and data",
    ):
        assert descriptions.hide_quotation(line) == line
    assert "hunter2" not in descriptions.hide_quotation("shop_web: failed, rolled back: password hunter2")
