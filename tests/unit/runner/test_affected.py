"""The selection of `script/test --changed`."""

import subprocess

import pytest

from tests.runner import affected

FILES = {
    "shop/__init__.py": "",
    "shop/prices.py": "",
    "shop/cart.py": "lazy from shop import prices",
    "shop/pages.py": 'NAME = "page.html"',
    "shop/page.html": "",
    "checks/__init__.py": "",
    "checks/test_cart.py": "import shop.cart",
    "checks/test_pages.py": "import shop.pages",
    "checks/test_manual.py": 'MANUAL = "manual"',
    "checks/db/__init__.py": "",
    "checks/db/conftest.py": "from shop import prices",
    "checks/db/test_rows.py": "",
    "manual/guides/start.md": "",
}


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.mark.parametrize(
    ("changed", "tests"),
    [
        ("shop/prices.py", {"cart", "rows"}),
        ("shop/cart.py", {"cart"}),
        ("checks/test_pages.py", {"pages"}),
        ("shop/__init__.py", {"cart", "pages", "rows"}),
        ("shop/page.html", {"pages"}),
        ("manual/guides/start.md", {"manual"}),
        ("shop/deleted.py", set()),
    ],
)
def test_a_change_selects_the_tests_that_reach_it(tmp_path, monkeypatch, changed, tests):
    write(tmp_path, FILES)
    monkeypatch.syspath_prepend(tmp_path)
    files = affected.find_affected_files([changed], tmp_path)
    assert {file.partition("/test_")[2].removesuffix(".py") for file in files if "/test_" in file} == tests


def test_a_command_affects_the_tests_that_load_it_by_name_and_those_that_read_the_source():
    files = affected.find_affected_files(["cli/swarm/volume.py"])
    assert {"tests/unit/cli/test_help.py", "tests/unit/release/test_wire_names.py"} <= files
    assert "tests/unit/raft/test_paper.py" not in files


def test_the_change_is_what_a_branch_and_the_working_tree_add_to_main(tmp_path):
    def git(*words):
        identity = ("-c", "user.name=test", "-c", "user.email=test@example.test")
        subprocess.run(["git", *identity, *words], cwd=tmp_path, check=True, capture_output=True)

    def commit(name):
        write(tmp_path, {name: "", ".gitignore": "ignored"})
        git("add", ".")
        git("commit", "-m", name)

    git("init", "-b", "main")
    commit("edited")
    git("branch", "feature")
    commit("only on main")
    git("switch", "feature")
    commit("committed")
    write(tmp_path, {"edited": "text", "untracked": "", "ignored": ""})
    assert affected.list_changed_files(tmp_path) == ["committed", "edited", "untracked"]
