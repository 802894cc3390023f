"""Starts Shoal's modules as child processes. `command` is the only way to do that, and a lint rule forbids others.

A new interpreter does not find Shoal's code by itself: a wheel and the Debian package keep it in a private directory.
So the child runs this file by its path, and this file adds the directory that it is in to the import path. That is the
same in a checkout, a wheel and the package.

It imports only what every interpreter has loaded, because each container's monitor inherits these modules.
"""

import os
import sys

LAUNCHER = os.path.abspath(__file__)
ROOT = os.path.dirname(os.path.dirname(LAUNCHER))
"""The directory that has Shoal's packages."""
_PATH_OPTION = "--path="
_NEVER_USED = ("concurrent.futures.interpreter", "concurrent.futures.process")
"""Pools that no process of Shoal has. They would import `multiprocessing`."""


def path_of(module: str) -> str:
    return os.path.join(ROOT, *module.split(".")) + ".py"


def command(module: str, *arguments: object, libraries: bool = False) -> list[str]:
    """Returns the command that calls the module's `main` with the arguments as strings, and exits with its result.

    The child ignores Python's environment variables and its working directory. Its command line names the module's
    file, by which `ps`, `shoal doctor` and later daemons recognize the process.

    Args:
        libraries: the module imports more than Shoal and the standard library, so it gets this process's import path.
    """
    # Not the link in a virtual environment, which a sandbox does not have.
    python = os.path.realpath(sys.executable)  # noqa: TID251
    paths = [f"{_PATH_OPTION}{os.path.abspath(path)}" for path in sys.path] if libraries else []
    return [python, "-I", "-S", LAUNCHER, *paths, path_of(module), *map(str, arguments)]


def import_eagerly() -> None:
    """Completes the pending `lazy` imports, and makes later ones immediate. The standard library has many.

    A process may lose access to its modules: it changes its root or its user, or an upgrade replaces the files.
    """
    sys.set_lazy_imports_filter(lambda _importer, name, _names: name in _NEVER_USED)
    from types import LazyImportType

    for module in list(sys.modules.values()):
        for value in list(getattr(module, "__dict__", {}).values()):
            if type(value) is LazyImportType:
                try:
                    value.resolve()
                except ImportError:
                    continue  # a module of another platform, or one that this build lacks


def _run_module() -> None:
    import_eagerly()
    del sys.argv[0]
    sys.path.append(ROOT)
    while sys.argv[0].startswith(_PATH_OPTION):
        sys.path.append(sys.argv.pop(0).removeprefix(_PATH_OPTION))
    module = os.path.relpath(sys.argv[0], ROOT).removesuffix(".py").replace(os.sep, ".")
    sys.exit(__import__(module, fromlist=["main"]).main(*sys.argv[1:]))


if __name__ == "__main__":
    _run_module()
