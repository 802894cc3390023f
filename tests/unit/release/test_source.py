"""A client that pip has installed can give a host the same source as the clone that it came from."""

import io
import shutil
import subprocess
import sys
import tarfile
import zipfile

import pytest

from daemon import source
from lab.paths import ROOT


def files(archive):
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {entry.name: (entry.mode, tar.extractfile(entry).read()) for entry in tar}


def python(directory, code):
    return subprocess.run([sys.executable, "-c", code], cwd=directory, capture_output=True, check=True).stdout


def unpack(archive, directory):
    subprocess.run(["tar", "-xz", "-C", directory], input=archive, check=True)


def test_a_wheel_from_a_source_distribution_has_the_source_of_the_clone(tmp_path):
    archive = source.build_archive()
    expected = files(archive)
    assert expected["script/package"][0] == 0o755
    assert not [name for name in expected if "__pycache__" in name or name.startswith("tests")]

    unpack(archive, tmp_path)
    (tmp_path / "MANIFEST.in").write_text((ROOT / "MANIFEST.in").read_text())
    python(tmp_path, "from setuptools import build_meta; build_meta.build_sdist('dist')")
    (sdist,) = (tmp_path / "dist").iterdir()
    unpack(sdist.read_bytes(), tmp_path / "dist")
    tree = sdist.with_name(sdist.name.removesuffix(".tar.gz"))
    (tree / "build/lib/api").mkdir(parents=True)  # as a build of 0.9.0 has left it
    (tree / "build/lib/api/__init__.py").touch()
    python(tree, "from setuptools import build_meta; build_meta.build_wheel('dist')")
    with zipfile.ZipFile(next((tree / "dist").iterdir())) as wheel:
        wheel.extractall(tmp_path / "installed")

    (metadata,) = (tmp_path / "installed").glob("shoal-*.dist-info")
    assert {path.name for path in (tmp_path / "installed").iterdir()} == {"shoal", metadata.name}
    assert (metadata / "top_level.txt").read_text() == "shoal\n"
    assert source.is_complete(tmp_path / "installed/shoal")
    assert files(source.build_archive(tmp_path / "installed/shoal")) == expected
    assert source.package_version(tmp_path / "installed/shoal") == source.package_version(tmp_path)


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_untracked_files_and_links_of_a_clone_stay_on_the_laptop(tmp_path):
    unpack(source.build_archive(), tmp_path)
    subprocess.run("git init -q && git add .", shell=True, cwd=tmp_path, check=True)
    expected = files(source.build_archive(tmp_path)).keys()
    (tmp_path / "ca/key.pem").write_text("private")
    (tmp_path / "docs/link.txt").symlink_to(tmp_path / "ca/key.pem")
    subprocess.run(["git", "add", "docs/link.txt"], cwd=tmp_path, check=True)
    assert files(source.build_archive(tmp_path)).keys() == expected
