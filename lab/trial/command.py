"""The command line of `script/trial`: what it checks and asks before it changes a host."""

import argparse
import platform
import shlex
import signal
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from api.errors import Conflict, InvalidArgument, ShoalError
from api.rules.network.sshaddress import parse_destination
from cli import output
from cli.consent import confirm
from cli.main import INTERRUPTED_STATUS
from cli.swarm.nodes import packages
from cli.swarm.nodes.command import TIMEOUT_S
from lab.trial import hosts, removal
from lab.trial.report import Report
from lab.trial.runner import run_steps
from lab.trial.shell import Shell
from lab.trial.steps import HOST_COUNT, Trial

_EXPECTED = (
    "This takes 10 to 30 minutes, and the build of the package prints nothing for several of them. Warnings about "
    "missing backups are expected until the steps that add them, and Compose's \"http2: server: error reading "
    'preface" is harmless.'
)


def main(words: Sequence[str]) -> int:
    args = _parse(words)
    # The report is also written if the terminal closes.
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    try:
        args.hosts = [parse_destination(text) for text in args.hosts]
        return _remove(args) if args.remove else _try(args)
    except ShoalError as error:
        output.print_error(error.message)
        return 1
    except KeyboardInterrupt:
        return INTERRUPTED_STATUS


def _parse(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "script/trial",
        description="Try Shoal on three new hosts, and write a report. See docs/guides/trial.md.",
        allow_abbrev=False,
    )
    add = parser.add_argument
    add("hosts", nargs="+", metavar="USER@HOST[:PORT]", help="root, or a user who may use sudo without a password")
    add("--remove", action="store_true", help="remove what an earlier trial has installed on these hosts")
    add("--dry-run", action="store_true", help="only check the hosts, and show the plan")
    add("-y", "--yes", action="store_true", help="do not ask for confirmation")
    add("--report", type=Path, default="trial-report.md", metavar="FILE", help="default: %(default)s")
    add("--package", metavar="FILE", help="a Debian package (default: the first host builds this clone)")
    add("--timeout", type=int, default=TIMEOUT_S, metavar="SECONDS", help="of shoal node (default: %(default)s)")
    args = parser.parse_args(words)
    if not args.remove and len(args.hosts) != HOST_COUNT:
        parser.error(f"the trial needs {HOST_COUNT} hosts, not {len(args.hosts)}")
    if args.timeout <= 0:
        parser.error("--timeout must be at least 1 second")
    return args


def _try(args: argparse.Namespace) -> int:
    package = packages.checked_file(args.package).path.absolute() if args.package else None
    _check_report_path(args.report)
    with tempfile.TemporaryDirectory(prefix="shoal-trial-") as directory:
        shell = Shell(Path(directory))
        client = f"{platform.platform()}, Python {platform.python_version()}; {shell.describe_programs()}"
        systems = [hosts.inspect(destination) for destination in args.hosts]
        hosts.require_unused(systems)
        trial = Trial(shell, systems, package, args.timeout)
        trial.check_hosts()
        steps = trial.steps()
        names = [f"host{number} is {system.destination}" for number, system in enumerate(systems, 1)]
        if not confirm([*names, *(step.title for step in steps), f"write {args.report}"], args):
            print("dry run: nothing was changed")
            return 0
        print(_EXPECTED, flush=True)
        report = Report(client, systems, [step.title for step in steps])
        try:
            run_steps(steps, report)
        finally:
            args.report.write_text(report.render(trial.list_private_texts()), encoding="utf-8")
            print(f"\n{report.verdict} The report is {args.report}.")
            print(f"To remove what it has installed: script/trial --remove {shlex.join(args.hosts)}")
    return 0 if report.has_passed else 1


def _check_report_path(path: Path) -> None:
    """Now, because the results of a whole trial would be lost later."""
    try:
        path.touch(exist_ok=False)
        path.unlink()
    except OSError as error:
        raise InvalidArgument(f"cannot create {path}: {error.strerror}. Pass --report FILE") from None


def _remove(args: argparse.Namespace) -> int:
    marked = []
    for destination in dict.fromkeys(args.hosts):
        if removal.check(destination):
            marked.append(destination)
        else:
            print(f"{destination} has nothing of a trial, and stays as it is")
    if not marked:
        return 0
    if not confirm([f"{destination}: {removal.PLAN}" for destination in marked], args):
        print("dry run: nothing was changed")
        return 0
    errors = []
    with ThreadPoolExecutor() as pool:
        removals = {destination: pool.submit(removal.remove, destination) for destination in marked}
    for destination, result in removals.items():
        try:
            print(f"{destination}: {result.result()}")
        except ShoalError as error:
            errors.append(error.message)
    if errors:
        raise Conflict("\n".join([*errors, "Repeat this command to finish"]))
    return 0
