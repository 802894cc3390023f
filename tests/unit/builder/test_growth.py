"""The work for a Dockerfile or a .dockerignore is proportional to its size, or ends at a limit with a clear refusal."""

import contextlib
import gc
import time

import pytest

from api.errors import InvalidArgument
from worker.engine.builder.contexts import named_context
from worker.engine.builder.dockerfile.arguments import BuildArguments
from worker.engine.builder.dockerfile.budget import Budget
from worker.engine.builder.dockerfile.dependencies import context_paths, stages_for
from worker.engine.builder.dockerfile.evaluate import State
from worker.engine.builder.dockerfile.globs import Ignored, patterns_of
from worker.engine.builder.dockerfile.lint import checks_of, invalid_defaults, lint, shell_forms
from worker.engine.builder.dockerfile.parser import parse, parse_triggers
from worker.engine.builder.dockerfile.stages import plan
from worker.engine.builder.dockerfile.validate import validate_stage
from worker.engine.builder.stagegraph import declare_arguments

FACTOR = 8
"""The ratio of the two sizes. Quadratic work would take 64 times as long."""
RATIO_MAX = 24
NOISE_S = 0.002


def analyze(text, budget=None):
    """Do all that a build does with the text of a Dockerfile. Returns the last stage's findings."""
    parsed = parse(text)
    todo = plan(parsed, "", {})
    arguments = BuildArguments({}, budget=budget)
    declare_arguments(arguments, todo.meta, todo.escape)
    stages = stages_for(todo, todo.stages[-1], arguments, lambda name: named_context({}, name) is not None)
    findings = [*lint(parsed, stages), *shell_forms(todo), *invalid_defaults(todo, {}, arguments.budget)]
    checks_of(parsed, {}).filter_findings(findings)
    context_paths(stages)
    for stage in stages:
        state = State({"Env": ["v=value"]}, arguments.for_stage(), last_wins=True)
        findings = list(validate_stage(stage.steps, state, todo, stage.index, lambda _: False))
    return findings


def read_ignore_file(text):
    ignored = Ignored(patterns_of(text))
    ignored("some/path/" + "a" * 100)


def read_triggers(text):
    parse_triggers(text.split("\0"), 1, Budget())


def measure(work, text):
    """The CPU time of this thread, which other processes do not prolong as they do the time of day."""
    gc.disable()
    try:
        start = time.thread_time()
        with contextlib.suppress(InvalidArgument):
            work(text)
        return time.thread_time() - start
    finally:
        gc.enable()


def generate(form, count):
    """Repeat each part of the form between `«` and `»`, with its number for `§`."""
    parts = form.replace("»", "«").split("«")
    for at in range(1, len(parts), 2):
        parts[at] = "".join(parts[at].replace("§", str(number)) for number in range(count))
    return "".join(parts)


# Each group has its larger count, which is within the limits.
CHARACTERS = 24_000, [
    "«x»", "RUN «x»", "ENV a=«x»", 'ENV a="«x»"', "ENV a='«x»'", "ENV a=«$v»", 'ENV a="«$v»"', "ENV a=«\\x»",
    "ENV a=«''»", "ENV a=$«x»", "ENV a« »b", "ENV «_key»=b", "CMD «[»", 'CMD ["«x»"]', "RUN «\\\n»x", "RUN a«\\ »b",
    "«\n»", "«# comment\n»RUN x", "RUN a \\\n«#\n\n»b", "EXPOSE «1»", "EXPOSE «1.»:", "EXPOSE «[»", "USER «1»",
    "STOPSIGNAL «1»", "WORKDIR «../»", "HEALTHCHECK --interval=«1» CMD x", "HEALTHCHECK --retries=«1» CMD x",
    "COPY --chmod=«u»«+x» a b", "COPY --from=«a» a b", "COPY --from=«a-»! a b", "COPY --from=«a.»/b a b",
    "COPY «a/» b", "COPY <<E /\n«x»\nE", "COPY <<-E /\n«\t$v\n»E", "RUN <<«x»", "RUN <<« »x<", "RUN «1»<<",
    "RUN --mount=«ro,»target=/x x", "ONBUILD« »RUN x", "ENV a=«a»\nENV b=${a//*b/c}", "ENV a=«a»\nENV b=${a//a*b/c}",
    "ENV a=«a»\nENV b=${a//a/c}", "ENV a=«a»\nENV b=${a%%*a*b}", "ENV «x»=1\nENV b=$«x»y",
]  # fmt: skip
WORDS = 3_200, [
    "ENV« a§=$v»", "ARG« a§=$v»", "LABEL« a§=$v»", "EXPOSE« §»", "VOLUME« /§»", "COPY« $v» /", "COPY« --exclude=§» a b",
    "RUN« --mount=target=/§» x", "RUN« --mount=type=ssh» x", 'CMD [«"a",»"b"]', "COPY« <<E» /\n«E\n»",
    "RUN« << E»", "ENV a=${v#«?»}", "ENV a=${v#«*a»}", "LABEL a=«$u§-»",
]  # fmt: skip
INSTRUCTIONS = 1_600, [
    "«RUN x\n»", "«ENV a=§\n»", "«ARG a\n»", "«CMD x\n»", "«COPY a§ b\n»", "«RUN <<E\nx\nE\n»", "«RUN x << E§\n»",
    "«# check=skip=all\nUSER x\n»", "«ONBUILD RUN x\n»",
]  # fmt: skip
STAGES = 960, ["«FROM s AS s\n»", "«FROM a AS s§\nCOPY --from=§ a b\n»", "«FROM a AS s§\n»«COPY --from=s§ a b\n»"]
NESTING = 96, ["ENV a=«${u:-»x«}»", 'ENV a=«"${u:-»x«}"»', "ENV a=«${v#»x«}»", "ENV a=«${v/v/»x«}»"]
CASES = [
    *(
        (analyze, f"FROM a AS s\n{form}", count)
        for count, forms in (CHARACTERS, WORDS, INSTRUCTIONS, STAGES, NESTING)
        for form in forms
    ),
    (analyze, "# check=skip=a« »b\nFROM a", 24_000),
    (analyze, "#« »check« »=« »\nFROM a", 24_000),
    (analyze, "«ARG a§=$TARGETOS\n»FROM a", 1_600),
    (analyze, "FROM «a-»!", 24_000),
    (read_triggers, "«RUN x\0»RUN x", 1_600),
    (read_triggers, "RUN <<E\n«x\n»E", 24_000),
    *((read_ignore_file, form, 24_000) for form in ("«a»", "«../»", "«[»", "«[a]»", "«\\»", "«\n»", "«dir/file§\n»")),
    *((read_ignore_file, form, 800) for form in ("«**/»", "«*a»b", "«?»", "«!**/*.§\n»")),
]


@pytest.mark.parametrize(("work", "form", "count"), CASES, ids=[ascii(form) for _, form, _ in CASES])
def test_dockerfile_processing_time_grows_linearly_with_size(work, form, count):
    small = generate(form, count // FACTOR)
    large = generate(form, count)
    # Noise only adds time. So one good measurement proves the bound, and quadratic work has none.
    for _ in range(5):
        limit_s = RATIO_MAX * min(measure(work, small), measure(work, small)) + NOISE_S
        large_s = measure(work, large)
        if large_s <= limit_s:
            break
    assert large_s <= limit_s


@pytest.mark.parametrize(
    ("form", "count", "refusal"),
    [
        ("ENV a=x\n«ENV a=$a$a\n»", 40, "its variables expand to more than 64 MiB"),
        ('ARG a=x\n«ARG a="$a$a"\n»', 40, "its variables expand to more than 64 MiB"),
        ("ENV a=«x»\nENV b=${a//x/$a}", 100_000, "its variables expand to more than 64 MiB"),
        ("ENV a=«x»\nENV b=${a#*${a}y}", 50_000, "takes more than 10,000,000 steps"),
        ("ENV a=«${u:-»", 500, "nested too deeply: the limit is 100 levels"),
        ("CMD «[»", 200_000, "arrays must be comprised of strings only"),
        ("«USER x\n»", 10_000, "line 10001: too many instructions: the limit is 10,000"),
        ("«FROM a\n»", 1_000, "too many stages: the limit is 1,000"),
        ("COPY« a» /", 10_000, "too many arguments of COPY"),
        ("COPY« --exclude=a» a /", 10_001, "too many flags of COPY"),
        ("ENV« a§=1»\nENV« b§=1»", 6_000, "too many environment variables"),
        ("ARG« a§»\nARG« b§»", 6_000, "too many build arguments"),
        ("WORKDIR /«x»\nRUN --mount=target=a x", 5_000, "longer than 4096 characters"),
        ("EXPOSE «1»", 5_000, "Invalid containerPort"),
    ],
)
def test_a_dockerfile_beyond_a_limit_is_refused(form, count, refusal):
    with pytest.raises(InvalidArgument, match=refusal):
        analyze("FROM a\n" + generate(form, count))


@pytest.mark.parametrize(
    "form", ["EXPOSE« 1-1§»", "LABEL« a§=1»\n«LABEL b=1\n»", "«ENV a§=$v\n»", "ENV« a§=1»\nLABEL« b=$u§»"]
)
def test_expensive_evaluation_counts_against_the_budget(form):
    text = "FROM a\n" + generate(form, 600)
    with pytest.raises(InvalidArgument, match="too complex"):
        analyze(text, Budget(steps=50_000))


def test_a_large_real_dockerfile_is_far_below_the_limits():
    stage = "FROM a\n«ARG V§=1.2.3\nENV PATH=/opt/${V§%.*}/bin:$PATH\nCOPY app-${V§}.jar /opt/\nRUN make\n»"
    text = generate(stage, 200) + "ENV CERTIFICATE=" + "A" * 100_000 + "\nEXPOSE 10000-20000/udp\n"
    budget = Budget()
    analyze(text, budget)
    assert budget.steps > Budget().steps * 0.95
    assert budget.characters > Budget().characters * 0.95


def test_the_triggers_of_a_base_image_have_the_same_limits():
    with pytest.raises(InvalidArgument, match="too many ONBUILD triggers"):
        parse_triggers(["USER x"] * 10_001, 1, Budget())
    with pytest.raises(InvalidArgument, match="too complex"):
        parse_triggers(["RUN " + "x" * 100_000], 1, Budget(steps=10_000))


def test_a_dockerignore_beyond_its_limit_is_refused():
    with pytest.raises(InvalidArgument, match=r"too many patterns in \.dockerignore: the limit is 50,000"):
        patterns_of("a\n" * 50_001)


def test_ports_that_are_exposed_again_use_up_the_budget_within_a_few_lines():
    analyze("FROM a\nEXPOSE 1-65535 1-65535/udp\nEXPOSE 1-65535\n" + generate("«EXPOSE 8§\n»", 20))
    with pytest.raises(InvalidArgument, match="too complex"):
        analyze("FROM a\n" + "EXPOSE 1-65535\n" * 12)
