"""Errors of templates."""


class Failed(Exception):
    """A step of a template can't be done. The reason has no part of the template and none of its values."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class TemplateError(Exception):
    """A template can't be filled in.

    Attributes:
        start: where the action begins in the text.
        action: its text, without the braces.
        reason: as in `Failed`.
    """

    def __init__(self, start: int, action: str, reason: str) -> None:
        super().__init__(reason)
        self.start = start
        self.action = action
        self.reason = reason


class Unreadable(TemplateError):
    """The template's text is wrong, whatever the values are."""
