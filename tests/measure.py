"""Measures branch coverage in every Python process of this environment, for `script/test --coverage`.

Labs and daemons clear their environment variables, so a `.pth` file starts the measurement. Helper processes that run
with `python -S` read no such file, and are not measured.

    python -m tests.measure install DIRECTORY    measure new processes, and keep the data in DIRECTORY
    python -m tests.measure report DIRECTORY     stop that, print the total, and write .coverage-report/
    python -m tests.measure remove               only stop it
"""

import contextlib
import os
import sys
import sysconfig
import threading
import time
from pathlib import Path

import coverage

ROOT = Path(__file__).parent.parent
PACKAGES = ("api", "base", "ca", "cli", "daemon", "manager", "raft", "worker")
REPORT = ROOT / ".coverage-report"
HOOK = Path(sysconfig.get_path("purelib"), "shoal-coverage.pth")
SAVE_S = 1.0


def start(directory: str) -> None:
    measurement = _coverage(directory, auto_data=True, data_suffix=True)
    measurement.start()
    if any(word == "daemon.main" or word.endswith("/shoald") for word in sys.orig_argv[:4]):
        threading.Thread(target=_keep_saving, args=(measurement,), name="coverage", daemon=True).start()


def _coverage(directory: str, *, auto_data: bool = False, data_suffix: bool | None = None) -> coverage.Coverage:
    measurement = coverage.Coverage(
        data_file=os.path.join(directory, "data"),
        data_suffix=data_suffix,
        auto_data=auto_data,
        branch=True,
        config_file=False,
        include=[f"{ROOT / package}/*" for package in PACKAGES],
    )
    measurement.set_option("run:disable_warnings", ["no-data-collected", "already-imported"])
    return measurement


def _keep_saving(measurement: coverage.Coverage) -> None:
    """Labs kill their daemons, and a daemon runs no exit handlers."""
    while True:
        time.sleep(SAVE_S)
        with contextlib.suppress(coverage.CoverageException, OSError):  # tests take away descriptors and disk space
            measurement.save()


def install(directory: str) -> None:
    """The hook does nothing once the directory is gone, so it is harmless if a run is killed."""
    os.makedirs(directory)
    source = f"import pathlib; __file__ = {__file__!r}; exec(pathlib.Path(__file__).read_text()); start({directory!r})"
    HOOK.write_text(f"import os; os.access({directory!r}, os.W_OK) and exec({source!r}, {{'__name__': 'measure'}})\n")


def report(directory: str) -> None:
    measurement = _coverage(directory)
    measurement.combine()
    REPORT.mkdir(exist_ok=True)
    with (REPORT / "missing.txt").open("w") as file:
        total = measurement.report(file=file, show_missing=True, skip_covered=True)
    measurement.html_report(directory=str(REPORT))
    sys.stdout.write(f"coverage: {total:.1f}% of lines and branches; see {REPORT.name}/index.html and missing.txt\n")


if __name__ == "__main__":
    if sys.argv[1] == "install":
        install(sys.argv[2])
    else:
        HOOK.unlink(missing_ok=True)
    if sys.argv[1] == "report":
        try:
            report(sys.argv[2])
        except coverage.CoverageException as error:
            sys.exit(f"coverage: {error}")
