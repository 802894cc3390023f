"""Says which project a build belongs to. Only builds of the same project share kept files. Pure.

A client does not send the path of its directory. Its key has only the path's last component, such as `web`, and an ID
of the client. Two checkouts that were made at the same moment can have files with the same path, size and time, so
the key alone would give one project the files of another.
"""

import contextlib
import json
from collections.abc import Mapping, Sequence
from typing import Final

from api.errors import InvalidArgument
from api.types.swarm import BUILD_REPOSITORY
from worker.engine.buildkit.messages import Exporter
from worker.engine.images import reference as references

_COMPOSE_LABELS: Final = ("com.docker.compose.project", "com.docker.compose.service")
"""The service counts, because two services of a stack can build `a/web` and `b/web`."""
_GIT_OPTIONS: Final = ("vcs:source", "vcs:localdir:context")
"""buildx sends them for a Git checkout: the URL of its remote, and the context's path in the checkout."""


def identify_project(labels: Mapping[str, str], exporters: Sequence[Exporter], options: Mapping[str, str]) -> str:
    """A text that is the same for the builds of one project; "" if the build does not name a project.

    `labels`: of the image. `options`: of the frontend.
    """
    service = [labels.get(label, "") for label in _COMPOSE_LABELS]
    source, path = (options.get(option, "") for option in _GIT_OPTIONS)
    names = _find_names(exporters)
    # Many projects give each build a new tag. But without a remote, only the tag tells `apps:shop` from `apps:blog`.
    images = {name.familiar_name if source else name.familiar() for name in names}
    if any(name.familiar_name == BUILD_REPOSITORY for name in names):
        # This is `shoal deploy`, whose Compose project is the stack. Its dry run has none of the image's own names,
        # and the deployment should find the files of the dry run.
        images = set()
    if not (any(service) or images or source):
        return ""
    return json.dumps([service, sorted(images), source, path])


def _find_names(exporters: Sequence[Exporter]) -> list[references.Reference]:
    names = []
    for exporter in exporters:
        for name in exporter.attributes.get("name", "").split(","):
            with contextlib.suppress(InvalidArgument):  # the exporter reports an invalid name
                names.append(references.parse(name.strip()).tagged())
    return names
