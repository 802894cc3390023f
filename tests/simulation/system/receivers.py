"""Two receivers of alerts outside the swarm: a webhook, and a chat with a size limit."""

import asyncio
import json
import re
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import NamedTuple

CHAT_CHARACTERS_MAX = 400
"""Lower than the limit of any real chat, so that the messages of a small stack reach it."""


class Received(NamedTuple):
    time_s: float
    text: str

    @property
    def is_resolution(self):
        return "Resolved" in self.text.partition("\n")[0]

    @property
    def news(self):
        """Without the faults that a resolution names as still open."""
        return re.sub("Still open: .*", "", self.text)


@dataclass
class Receiver:
    name: str
    type: str
    down: bool = False
    messages: list = field(default_factory=list)

    @property
    def url(self):
        return f"http://{self.name}.example.com/key"

    def take(self, body, now_s):
        """Returns the status of the response."""
        text = body["text"] if self.type == "slack" else f"{body['Title']}\n{body['Text']}"
        if self.down:
            return 503
        if self.type == "slack" and len(text) > CHAT_CHARACTERS_MAX:
            return 400
        self.messages.append(Received(now_s, text))
        return 200


class Receivers:
    def __init__(self):
        self.hook, self.chat = Receiver("hook", "webhook"), Receiver("chat", "slack")
        self.all = (self.hook, self.chat)

    @asynccontextmanager
    async def post(self, url, data):
        await asyncio.sleep(0.05)
        receiver = next(receiver for receiver in self.all if receiver.url == url)
        yield SimpleNamespace(status=receiver.take(json.loads(data), asyncio.get_running_loop().time()))
