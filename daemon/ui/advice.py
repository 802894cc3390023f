"""Replaces advice of the command line that the user of a pasted Compose file cannot follow. Pure."""

import re
from typing import Final

_OR_DEPLOY: Final = "or run shoal deploy in the project's directory"
_VARIABLES: Final = (
    "A pasted file gets no variables from a shell or from .env. Write each value into the file, or a default as in "
    f"${{NAME:-value}}, {_OR_DEPLOY}. Write $$ for a dollar sign"
)
_REPLACEMENTS: Final = {
    r"^Set each variable, or pass --env-file.*": _VARIABLES,
    r"^(Store each variable with shoal env set NAME)\. To go on.*": r"\1, or write its value into the file",
    r"(required variable \w+ is missing a value.*)": rf"\1\n{_VARIABLES}",
    r"(env file .* not found): stat .*": (
        rf"\1\nA pasted file cannot read other files. Write the variables under environment, {_OR_DEPLOY}"
    ),
}


def adapt_to_pasted_file(message: str) -> str:
    for pattern, replacement in _REPLACEMENTS.items():
        message = re.sub(pattern, replacement, message, flags=re.MULTILINE)
    return message
