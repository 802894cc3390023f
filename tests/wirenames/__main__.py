"""`python -m tests.wirenames` adds new names to pinned.txt."""

import sys

from tests.wirenames import pins


def main() -> None:
    pinned = pins.read()
    found = pins.difference(pinned)
    if found.missing:
        sys.exit("\n".join(["Nothing recorded. These names were changed or removed:", *found.missing]))
    pins.FILE.write_text("".join(f"{line}\n" for line in sorted(pinned.union(found.added))))
    print(*found.added, f"{len(found.added)} lines added to {pins.FILE.name}", sep="\n")


if __name__ == "__main__":
    main()
