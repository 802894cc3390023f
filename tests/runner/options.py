"""The options of script/test, and the jobs that they select. The script has their description."""

import argparse
import os
import time
from collections.abc import Sequence
from dataclasses import replace

from tests.runner import affected, commands, plan
from tests.runner.catalog import ROOT
from tests.runner.changes import Changes
from tests.runner.rotation import DAY_S, SHARES
from tests.runner.schedule import Job
from tests.runner.suite import Suite
from tests.runner.tiers import Tier

QUICK_STAGES = (*commands.CHECKS, "unit", "transcripts", "simulation")
DEFAULT_STAGES = (*QUICK_STAGES, "integration", "differential", "e2e")
STAGES = (*DEFAULT_STAGES, "timed", "seeds", "site", "mutations", "generated", "kernel", "arm64", "hosts")
EARLIER_STAGES = {"thorough": ("integration", "differential", "e2e", "timed"), "site-full": ("site",)}
"""These names select the rotation's part of other stages."""


def parse(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="test", usage="see script/test --help", add_help=False, allow_abbrev=False)
    mode = parser.add_mutually_exclusive_group()
    for flag in ("--quick", "--ci", "--changed", "--due", "--all", "--conformance"):
        mode.add_argument(flag, action="store_true")
    mode.add_argument("--share", type=int, choices=SHARES)
    for flag in ("--only", "--skip"):
        parser.add_argument(flag, type=_stages, action="extend", default=[])
    for flag in ("--list", "--record", "--mark-passed", "--coverage", "--fail-fast", "--verbose"):
        parser.add_argument(flag, action="store_true")
    parser.add_argument("--spent", type=int, default=0)  # script/test passes the seconds of the installation
    parser.add_argument("paths", nargs="*", type=_path)
    end = words.index("--") if "--" in words else len(words)
    options = parser.parse_intermixed_args(words[:end])
    options.arguments = words[end + 1 :]
    if options.record and (options.arguments or options.coverage):
        parser.error("--record measures whole jobs as CI runs them, so it takes no --coverage and no pytest arguments")
    if options.mark_passed and options.arguments:
        parser.error("--mark-passed is for whole jobs, so it takes no pytest arguments")
    if options.changed and not (ROOT / ".git").exists():
        parser.error("--changed needs a git clone")
    return options


def is_for_maintainers(options: argparse.Namespace) -> bool:
    """Whether the run uses or writes the maintainers' records. Hints about those mean nothing to anybody else."""
    return any((options.ci, options.due, options.share, options.all, options.record, options.mark_passed))


def _stages(text: str) -> list[str]:
    for name in text.split(","):
        if name not in (*STAGES, *EARLIER_STAGES):
            raise argparse.ArgumentTypeError(f"no stage {name!r} (there are {' '.join(STAGES)})")
    return text.split(",")


def _path(text: str) -> str:
    if not (ROOT / text).exists():
        raise argparse.ArgumentTypeError(f"no file or directory {text}; select single tests with -- -k NAME")
    return os.path.relpath(ROOT / text, ROOT)


def select_jobs(suite: Suite, changes: Changes, options: argparse.Namespace) -> list[Job]:
    """Those that run in any case."""
    jobs = _filter(suite, _of_mode(suite, changes, options), options)
    if options.only == ["generated"] and not options.share and not options.record:
        jobs = [replace(job, command=(*commands.GENERATOR, *options.arguments)) for job in jobs]
    return jobs


def select_further_jobs(suite: Suite, changes: Changes, options: argparse.Namespace) -> list[Job]:
    """Those that CI runs while its time lasts."""
    if not options.ci:
        return []
    date = time.strftime("%Y-%m-%d", time.gmtime(suite.rotation.day * DAY_S))
    print(f"the date {date} selects the seeds and share {suite.rotation.share} of {len(SHARES)}")
    due = changes.list_due()
    print(f"{len(plan.order_due(suite, due))} jobs have not passed since a change")
    return _filter(suite, plan.list_further_jobs(suite, due), options)


def _filter(suite: Suite, jobs: list[Job], options: argparse.Namespace) -> list[Job]:
    if options.only:
        jobs = [job for job in jobs if _is_in(job, options.only)]
    jobs = [job for job in jobs if not _is_in(job, options.skip)]
    if options.paths:
        jobs = [part for job in jobs if (part := suite.below(job, options.paths))]
    return jobs


def _of_mode(suite: Suite, changes: Changes, options: argparse.Namespace) -> list[Job]:
    if options.ci:
        return suite.default
    if options.changed:
        return [*suite.checks, *suite.unit_tests_in(affected.find_affected_files(affected.list_changed_files()))]
    if options.quick:
        return [job for job in suite.default if job.stage in QUICK_STAGES]
    if options.due:
        return plan.order_due(suite, changes.list_due())
    if options.share:
        return suite.share(options.share)
    others = [*suite.timed, *suite.seeds, *suite.rotating, *suite.virtual_machines]
    if options.all or options.paths:
        return [*suite.default, *others]
    requested = [stage for stage in options.only if stage not in DEFAULT_STAGES]
    return [*suite.default, *(job for job in others if _is_in(job, requested))]


def _is_in(job: Job, stages: Sequence[str]) -> bool:
    if job.stage in stages:
        return True
    return job.tier is not Tier.DEFAULT and any(job.stage in EARLIER_STAGES.get(name, ()) for name in stages)
