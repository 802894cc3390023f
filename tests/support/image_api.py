"""Shared by the tests of image api."""

import io
import json
import tarfile
from typing import Any

from tests.integration.shoald import Api


def tar(**files: bytes) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return output.getvalue()


def import_image(api: Api, name: str = "", *changes: str, size: int = 1000, **query: Any) -> str:
    """An image of one file; its id."""
    body = tar(file=name.encode() + bytes(size - len(name)))
    wish = {"fromSrc": "-", "repo": name, "changes": "\n".join(changes)} | query
    answer = api("POST", "/images/create", body, **wish)
    assert answer.status == 200, answer.body
    return str(json.loads(answer.body.splitlines()[-1])["status"])


def build_messages(api: Api, *lines: str, **query: Any) -> list[dict[str, Any]]:
    """What a build says."""
    answer = api("POST", "/build", tar(Dockerfile="\n".join(lines).encode()), **query)
    assert answer.status == 200, answer.body
    return [json.loads(line) for line in answer.body.splitlines()]
