"""Discord's webhooks as receivers of alerts. Pure."""

import re
from typing import Final

_WEBHOOK: Final = re.compile(
    r"(https://(?:\w+\.)?discord(?:app)?\.com/api(?:/v\d+)?/webhooks/[^/?#]+/[^/?#]+)(?:/slack)?/?(\?.*)?"
)


def slack_url(url: str) -> str | None:
    """The address at which a webhook of Discord takes Slack's format. None for the addresses of other services.

    The address that Discord's settings show refuses that format, and Shoal's own too.
    """
    webhook = _WEBHOOK.fullmatch(url)
    return None if webhook is None else f"{webhook[1]}/slack{webhook[2] or ''}"
