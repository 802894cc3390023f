"""Print the copyright notices of the Python packages in a directory, and of the interpreter in its subdirectory
`python`: `python script/notices.py DIRECTORY`.

script/package ships the output as /usr/share/doc/shoal/copyright. A package without a notice is an error.
"""

import re
import sys
from importlib.metadata import Distribution, PackagePath, distributions
from pathlib import Path

HEADER = """\
This package bundles CPython and the libraries below, in /usr/lib/shoal. Each is followed by the
license and notice files that its authors distribute with it. They apply to that library only.
"""
NOTICE_NAME = re.compile(r"(licen[cs]e|copying|copyright|notice|authors)([-._].*)?", re.IGNORECASE)
CODE_SUFFIXES = {".py", ".pyc", ".pyi", ".so"}


def is_notice(file: PackagePath) -> bool:
    if file.parts[0].endswith(".dist-info") and file.parts[1] == "licenses":
        return True
    return NOTICE_NAME.fullmatch(file.name) is not None and file.suffix not in CODE_SUFFIXES


def section(package: Distribution) -> str:
    files = sorted(filter(is_notice, package.files or ()))
    if not files:
        sys.exit(f"notices: {package.name} {package.version} has no license file, so it cannot be bundled")
    return format_section(f"{package.name} {package.version}", {str(file): file.read_binary() for file in files})


def runtime_section(licenses: Path) -> str:
    """`licenses`: the directory of one package, as `runtime.py` has written it."""
    files = sorted(path for path in licenses.rglob("*") if path.is_file())
    return format_section(licenses.name, {str(file.relative_to(licenses)): file.read_bytes() for file in files})


def format_section(title: str, files: dict[str, bytes]) -> str:
    texts = [f"--- {name}\n\n{content.decode(errors='replace').rstrip()}\n" for name, content in files.items()]
    return "\n".join([f"{'=' * 100}\n{title}\n{'=' * 100}\n", *texts])


def main(directory: str) -> None:
    packages = sorted(distributions(path=[directory]), key=lambda package: package.name.lower())
    if not packages:
        sys.exit(f"notices: no packages in {directory}")
    runtime = sorted(Path(directory).glob("python/licenses/*"))
    sys.stdout.buffer.write("\n".join([HEADER, *map(runtime_section, runtime), *map(section, packages)]).encode())


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: notices.py DIRECTORY")
    main(sys.argv[1])
