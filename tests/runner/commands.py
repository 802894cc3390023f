"""The jobs that are not run by the runner's pytest: checks of the source, searches and virtual machines."""

import shlex

CHECKS = {
    "lint": (".venv/bin/ruff", "check", "."),
    "format": (".venv/bin/ruff", "format", "--check", "."),
    "lint-ui": (".tools/biome/biome", "ci", "--colors=off", "--error-on-warnings"),
    "types": (".venv/bin/mypy",),
    "imports": (".venv/bin/lint-imports",),
}
PYTHON = ".venv/bin/python"
GENERATOR = (PYTHON, "-m", "tests.differential.generator")
IN_VIRTUAL_MACHINE = {
    "kernel": tuple(shlex.split(f"script/vm --timeout 3600 {PYTHON} -m pytest -q --timeout 600")),
    # Without the two tests that need a fast CPU.
    "arm64": tuple(
        shlex.split(
            "script/vm-arm64 python3 -m pytest -q --timeout 900 -k 'not statistics and not out_of_memory' "
            "tests/kernel/test_engine.py"
        )
    ),
}
"""By stage. The test files follow."""


def _first_seed(day: int) -> int:
    """Far above the seeds of searches by hand, and no two days share one."""
    return 1_000_000 + 100 * day


def simulations(day: int) -> dict[str, tuple[str, ...]]:
    """Each runs a number of seeds and not for a time, so that it can be repeated exactly."""
    seed = _first_seed(day)
    return {
        "Raft seeds": (PYTHON, "-m", "tests.simulation", f"--seeds={seed}..{seed + 20}"),
        "service seeds": (PYTHON, "-m", "tests.simulation.services", f"--seed={seed}", "--count=1", "--no-shorten"),
        "system seeds": (PYTHON, "-m", "tests.simulation.system", f"--seed={seed}", "--count=8", "--no-shorten"),
    }


def random_commands(day: int) -> tuple[str, ...]:
    return (*GENERATOR, f"--seed={_first_seed(day)}", "--count=20", "--pairs=1")
