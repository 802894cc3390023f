"""The names that other releases and users' programs depend on, pinned in `pinned.txt`.

tests/unit/release/test_wire_names.py compares the code with that file. `python -m tests.wirenames` records additions;
it never changes or removes a line. docs/contributing/extending.md describes the file.
"""
