"""Collects configuration errors, so that the user sees all of them at once. Pure."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from api.errors import InvalidArgument


class ConfigErrors:
    """The refusals of a configuration."""

    def __init__(self) -> None:
        self._words: list[str] = []

    @contextlib.contextmanager
    def collect(self) -> Iterator[None]:
        """Keep a refusal raised inside, and go on."""
        try:
            yield
        except InvalidArgument as error:
            self._words.append(error.message)

    def read(self, settings: dict[str, Any], key: str, reader: Callable[[Any], Any]) -> None:
        """Replace a setting by the result of `reader`. A refused setting is dropped, so its default counts."""
        if key in settings:
            setting = settings.pop(key)
            with self.collect():
                settings[key] = reader(setting)

    def raise_all(self) -> None:
        """Raises InvalidArgument with a line for each refusal, if there is any."""
        if self._words:
            raise InvalidArgument("\n".join(self._words))
