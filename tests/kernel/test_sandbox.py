"""The sandbox of volume copies, where AppArmor confines bwrap as Ubuntu 25.04 and later do (`script/vm`)."""

import shutil
import subprocess

import pytest

from api.errors import Internal
from worker.engine.runtime import apparmor, bubblewrap
from worker.volumes import sandbox

pytestmark = pytest.mark.skipif(not apparmor.is_enabled(), reason="for kernels with AppArmor: script/vm")
PROFILES = """
profile bwrap {path} flags=(attach_disconnected) {{
  capability, network, unix, mount, umount, pivot_root, signal, ptrace,
  /{{,**}} rwlkm,
  /** px -> bwrap//&unpriv_bwrap,
}}
profile unpriv_bwrap flags=(attach_disconnected) {{
  file, network, unix, signal, ptrace,
  deny capability,
}}
"""


@pytest.fixture
def confined_bwrap(tmp_path):
    (file := tmp_path / "bwrap.apparmor").write_text(PROFILES.format(path=shutil.which("bwrap")))
    apparmor.load(file)
    yield
    subprocess.run([apparmor.parser(), "--remove", file], check=True)


async def test_the_sandbox_has_its_capabilities_only_under_its_own_profile(confined_bwrap, monkeypatch):
    await sandbox.try_once()
    monkeypatch.setattr(bubblewrap, "_with_own_profile", list)
    with pytest.raises(Internal, match="Permission denied"):
        await sandbox.try_once()
