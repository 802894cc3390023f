"""Unique words that stand for values while Compose reads a project. Pure."""

import re

from api.types.values import Part


class Marks:
    def __init__(self, nonce: str) -> None:
        """`nonce`: hexadecimal digits that no file or value has."""
        self._prefix = f"mark{nonce}n"
        self._pattern = re.compile(rf"{self._prefix}(\d+)x")
        self._parts: list[Part] = []
        self._marks: dict[tuple[str, str], str] = {}

    def mark_of(self, file: str, name: str) -> str:
        """The arguments are as in `Part`."""
        if (file, name) not in self._marks:
            self._marks[file, name] = f"{self._prefix}{len(self._parts)}x"
            self._parts.append(Part(file=file, name=name))
        return self._marks[file, name]

    def split(self, text: str) -> list[Part]:
        pieces = self._pattern.split(text)
        parts = []
        for position, piece in enumerate(pieces):
            if position % 2:
                parts.append(self._parts[int(piece)])
            elif piece:
                parts.append(Part(text=piece))
        return parts
