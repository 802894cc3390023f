"""The Compose files that users have pasted into the web UI.

The managers keep no Compose file, so a config of the swarm does. It belongs to the stack, and is removed with it. A
stack has the file of its last successful deployment, and that of a later one that has failed.
"""

import base64
import hashlib
from typing import Final
from urllib.parse import quote

import msgspec

from api.client.aio import AsyncClient
from api.errors import InvalidArgument
from api.types.labels import STACK_LABEL
from api.types.secret import DATA_BYTES
from api.types.swarm_views import SpecView
from manager.controlapi.secrets import NAME_LENGTH_MAX

SOURCE: Final = "shoal.stack.file"
"""Label of such a config, with one of the next two values."""
DEPLOYED: Final = "true"
FAILED: Final = "failed"


async def read_file(api: AsyncClient, stack: str, kind: str) -> str:
    """Empty if there is none."""
    latest = max(await _list_configs(api, stack, kind), key=lambda config: config.created_at, default=None)
    return base64.b64decode(latest.spec["Data"]).decode() if latest is not None else ""


async def save_file(api: AsyncClient, stack: str, kind: str, text: str) -> None:
    """The new file first, so that at no time there is none."""
    data, old = text.encode(), await _list_configs(api, stack, FAILED)
    if kind == DEPLOYED:
        old += await _list_configs(api, stack, DEPLOYED)
    title = _config_name(stack, kind, data)
    if all(config.spec["Name"] != title for config in old):
        spec = {"Name": title, "Labels": {STACK_LABEL: stack, SOURCE: kind}, "Data": base64.b64encode(data).decode()}
        await api.call("POST", "configs/create", object, spec)
    for config in old:
        if config.spec["Name"] != title:
            async with api.request("DELETE", f"configs/{config.id}"):
                pass  # a config that stays is a former file, and the next deployment tries again


def check_storable(stack: str, text: str) -> None:
    """Raises InvalidArgument if the file could not be stored in a config after the deployment."""
    if not text.strip():
        raise InvalidArgument("the compose file is empty")
    length_max = NAME_LENGTH_MAX - len(_config_name("", DEPLOYED, b""))
    if len(stack) > length_max:
        raise InvalidArgument(
            f"the name of a stack may have at most {length_max} characters here, because it is part of the name of "
            "the config that stores the compose file: shorten it, or use shoal deploy"
        )
    if len(text.encode()) >= DATA_BYTES["config"]:
        raise InvalidArgument(
            f"the compose file must be smaller than {DATA_BYTES['config']} bytes here, because a config stores it: "
            "shorten it, or use shoal deploy"
        )


async def _list_configs(api: AsyncClient, stack: str, kind: str) -> list[SpecView]:
    filters = quote(msgspec.json.encode({"label": [f"{STACK_LABEL}={stack}", f"{SOURCE}={kind}"]}))
    return await api.call("GET", "configs", list[SpecView], query=f"filters={filters}")


def _config_name(stack: str, kind: str, data: bytes) -> str:
    return f"{stack}_{'compose' if kind == DEPLOYED else kind}-{hashlib.sha256(data).hexdigest()[:12]}"
