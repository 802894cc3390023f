"""`engine.db`, and the places of its records' mirror copies."""

import hashlib
import os
from pathlib import Path

from worker.engine.containers.deps import ABOUT
from worker.engine.containers.model import TABLE as CONTAINERS
from worker.engine.database.mirror import TableFiles
from worker.engine.database.records import Records
from worker.engine.images.model import HOLDS
from worker.engine.networks.model import SANDBOXES


def engine_records(data_root: Path, exec_root: Path) -> Records:
    """The records of an engine, not open yet."""
    # Each user namespace has a data root of its own (`userns-remap`).
    own = hashlib.sha256(os.fsencode(data_root)).hexdigest()[:12]
    table_files = {
        CONTAINERS: TableFiles(data_root / "containers", inside=ABOUT),
        SANDBOXES: TableFiles(exec_root / "sandboxes" / own, transient=True),
        HOLDS: None,  # each container's record names its image
    }
    filled = [data_root / name for name in ("containers", "layers", "volumes")]
    return Records(data_root / "engine.db", table_files, filled, spare=exec_root / "late")
