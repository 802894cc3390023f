"""script/notices.py collects the copyright notices for the Debian package."""

import subprocess
import sys

from lab.paths import ROOT


def install(directory, name, files):
    metadata = f"{name}-1.0.dist-info"
    files = {**files, f"{metadata}/METADATA": f"Name: {name}\nVersion: 1.0\n"}
    for path, text in {**files, f"{metadata}/RECORD": "".join(f"{path},,\n" for path in files)}.items():
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_text(text)


def notices(directory):
    return subprocess.run([sys.executable, ROOT / "script/notices.py", directory], capture_output=True, text=True)


def test_notices_of_packages_and_of_the_code_they_vendor_are_printed(tmp_path):
    install(tmp_path, "new", {"new-1.0.dist-info/licenses/MIT.txt": "first", "new/vendor/COPYING": "second"})
    install(tmp_path, "old", {"old-1.0.dist-info/LICENSE.md": "third", "old/license.py": "code"})
    output = notices(tmp_path).stdout
    assert [line for line in output.splitlines() if line in ("first", "second", "third", "code")] == [
        "second",
        "first",
        "third",
    ]
    assert "\nold 1.0\n" in output


def test_a_package_without_a_notice_stops_the_build(tmp_path):
    install(tmp_path, "bare", {"bare/__init__.py": ""})
    done = notices(tmp_path)
    assert (done.returncode, done.stdout) == (1, "")
    assert "bare 1.0 has no license file" in done.stderr
