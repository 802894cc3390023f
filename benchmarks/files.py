"""What a volume with many small files costs: a move beside plain rsync, and the freeze of a backup.

The service keeps running, and appends to one file. The others do not change. A move counts from the request until the
transfer is done, with all its passes. Plain rsync copies once, without encryption or checksums, and flushes.
"""

import os
import statistics
from collections import defaultdict

from benchmarks.results import keep
from benchmarks.volumes import Samples, enable_backups, plain_rsync, settle, timed_move, write_files
from lab import swarm
from lab.lab import running
from tests.support.volumes import Writer

MOVE, RSYNC = "move, s", "plain rsync, s"


def _move(writer: Writer, samples: Samples) -> None:
    source = writer.running()
    os.sync()
    samples[RSYNC].append(plain_rsync(writer.lab, source, writer.volumes[0]))
    samples[MOVE].append(timed_move(writer))
    writer.old_copies(source)
    settle(writer, source)


def _back_up(writer: Writer, samples: Samples) -> None:
    writer.ok("backup", writer.name)
    row = writer.row()
    assert row is not None
    samples["backup: freeze, s"].append(row["Backup"]["FreezeSeconds"])


def run(*, count: int, size: int, turns: int) -> None:
    samples: Samples = defaultdict(list)
    try:
        with running(f"files{os.getpid()}", managers=1, workers=2) as lab:
            swarm.form(lab)
            writer = Writer(lab, "files")
            node = writer.create({"shoal.volumes": "move", "shoal.volumes.keep-old": "0s"})
            write_files(writer.path(node), count, size=size)
            for _ in range(turns):
                _move(writer, samples)
            enable_backups(writer)
            for _ in range(turns):
                _back_up(writer, samples)
    finally:
        for name, values in samples.items():
            print(f"{name:<24}{statistics.median(values):>8.2f}   ({', '.join(f'{value:.2f}' for value in values)})")
    print(f"{'move / plain rsync':<24}{statistics.median(samples[MOVE]) / statistics.median(samples[RSYNC]):>8.2f}")
    print(f"kept in {keep('files', {'files': count, 'bytes': size, **samples})}")
