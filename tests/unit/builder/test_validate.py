"""What is told of a stage before its first step runs."""

import pytest

from base.spelling import find_nearest
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.evaluate import State
from worker.engine.builder.dockerfile.parser import BadLine, parse
from worker.engine.builder.dockerfile.stages import plan
from worker.engine.builder.dockerfile.validate import validate_stage


def warning_texts(*lines: str, stage: int = 0, named: str = "") -> list[str]:
    todo = plan(parse("\n".join(("FROM a AS one", *lines))), "", {})
    state = State({"Env": ["PATH=/bin"]}, BuildArguments({}), last_wins=True)
    state.inherit_config(state.config)
    found = validate_stage(todo.stages[stage].steps, state, todo, stage, lambda name: name == named)
    return [warning.short for warning in found]


def test_undefined_variables_get_a_warning() -> None:
    meant = "UndefinedVar: Usage of undefined variable '$KEX' (did you mean $KEY?) (line 3)"
    assert warning_texts("ENV KEY=1", "LABEL a=${KEX:-default}") == [meant]
    assert warning_texts("ARG LATE", "RUN echo $NONE", "EXPOSE 80 $NONE", "ENV A=$LATE") == []
    assert warning_texts("COPY <<EOF /", "$X", "EOF") == ["UndefinedVar: Usage of undefined variable '$X' (line 2)"]


def test_a_relative_workdir_depends_on_the_base_image() -> None:
    (found,) = warning_texts("WORKDIR a", "WORKDIR b")
    assert found.startswith('WorkdirRelativePath: Relative workdir "a" can have unexpected results')
    assert warning_texts("WORKDIR /a", "WORKDIR b") == []


@pytest.mark.parametrize(
    ("step", "why"),
    [
        ("EXPOSE odd", "Invalid containerPort: odd"),
        ("USER ${X?gone}", "X: gone"),
        ("COPY --chmod=odd a b", "invalid chmod"),
        ("COPY --from=one a b", "circular dependency detected on stage: one"),
        ("COPY --from=two a b", 'cannot copy from stage "two", it needs to be defined before current stage "one"'),
        ("RUN --mount=from=two,target=/x true", 'cannot mount from stage "two" to "/x"'),
    ],
)
def test_an_invalid_step_is_reported(step: str, why: str) -> None:
    with pytest.raises(BadLine) as raised:
        warning_texts("RUN make", step, "FROM b AS two")
    assert why in raised.value.message
    assert raised.value.line == 3


def test_a_named_context_hides_a_stage() -> None:
    assert warning_texts("COPY --from=two a b", "FROM b AS two", named="two") == []


def test_misspelled_dockerfile_words_are_reported() -> None:
    assert find_nearest("PTH", ["A", "PATH"]) == "PATH"
    assert find_nearest("X", ["B", "A"]) == "B"
    assert (find_nearest("HOME", ["PATH"]), find_nearest("A", ["B", "A"]), find_nearest("A", [])) == ("", "", "")
