"""`shoal import-docker`: images, volumes, networks and containers of a dockerd on this host, taken over.

The source is read from its data root and never changed, whether its dockerd runs or not. Existing objects are skipped,
so an interrupted command can be run again.
"""

import contextlib
import os
import sys
from collections.abc import Sequence
from pathlib import Path

from api.errors import Cancelled, Forbidden, Upstream
from base.hostsocket import DEFAULT_HOST
from cli.host.dockerimport.apply import Importer, hold_import_lock, list_existing
from cli.host.dockerimport.dataroot import DataRoot
from cli.host.dockerimport.owners import root_of
from cli.host.dockerimport.plan import plan_import
from cli.host.dockerimport.report import Reporter, format_summary
from cli.host.dockerimport.source import KINDS
from cli.host.dockerimport.target import Engine
from cli.parser import Parser

DATA_ROOT = "/var/lib/docker"
_SOCKET = "unix://"


def main(words: Sequence[str]) -> str:
    """Returns the summary. Raises Upstream after the summary if any object failed, and the reason if the import can't
    begin."""
    args = _build_parser().parse(words)
    if os.geteuid() != 0:
        raise Forbidden("import-docker needs to be run as root: it reads and writes files of both engines")
    kinds = [kind for kind in KINDS if getattr(args, f"{kind}s")] or list(KINDS)
    path = data_root(args.source)
    root = DataRoot(path, args.containerd)
    engine = Engine(args.host)
    with contextlib.nullcontext() if args.dry_run else hold_import_lock(engine):
        source = root.read()
        there = list_existing(engine)
        plan = plan_import(source, there, kinds)
        if args.dry_run:
            lines = [f"would import: {line}" for line in plan.lines()] or ["nothing to import"]
            return "\n".join([*lines, *format_summary([], plan.left).splitlines()[1:]])
        roots = root_of(str(path)), root_of(engine.get("/info")["DockerRootDir"])
        importer = Importer(engine, source, there, root.layers, Reporter(sys.stdout, len(plan.lines())), roots=roots)
        try:
            importer.import_all(plan)
        except KeyboardInterrupt:
            raise Cancelled("interrupted; run the same command again to continue") from None
    text = format_summary(importer.done, [*plan.left, *importer.failed])
    failed = len(importer.failed) + sum(skipped.damaged for skipped in plan.left)
    if failed:
        sys.stdout.write(text + "\n")
        raise Upstream("some objects were not imported; run the same command again to retry them")
    return text


def data_root(source: str) -> Path:
    """Where the source lies; a running dockerd is asked."""
    if not source.startswith(_SOCKET):
        return Path(source)
    return Path(Engine(source, version="").get("/info")["DockerRootDir"])


def _build_parser() -> Parser:
    parser = Parser(
        "import-docker",
        examples=["--dry-run", ""],
        description="Copy images, volumes, networks and containers from this host's dockerd, which is not changed.",
    )
    parser.add_argument(
        "--from", dest="source", default=DATA_ROOT, help=f"data root of a dockerd ({DATA_ROOT}), or its unix:// socket"
    )
    parser.add_argument("--containerd", type=Path, help="root of its containerd, if that is not beside the data root")
    parser.add_argument("-H", "--host", default=DEFAULT_HOST, help="unix socket of the daemon")
    for kind in KINDS:
        parser.add_argument(f"--{kind}s", action="store_true", help=f"import {kind}s; without such flags, everything")
    parser.add_argument("--dry-run", action="store_true", help="only show what would be imported")
    return parser
