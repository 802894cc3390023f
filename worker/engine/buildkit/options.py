"""Reads build requests of BuildKit's protocol, whose options are those of the Dockerfile frontend. Pure.

An option that this builder does not support is an error that names the option. Options that only tune BuildKit are
ignored, like unknown options are by BuildKit itself.
"""

import json
from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from api.errors import InvalidArgument, NotSupported
from api.types.build import CONTEXT, DOCKERFILE, LAYOUT, SANDBOXES, BuildRequest
from api.types.container import Ulimit
from base.text import parse_whole_number
from worker.engine.images import reference as references

FRONTEND = "dockerfile.v0"
GATEWAY = "gateway.v0"
_BUILT_IN = ("docker/dockerfile", "docker/dockerfile-upstream")
SESSION_HOST = "buildkit-session"
"""In the address of a build context that the client sends itself, from its stdin."""
_HUB = ("docker.io/", "index.docker.io/", "registry-1.docker.io/")


def read(
    frontend: str, options: Mapping[str, str], inputs: Mapping[str, str], *, host_network: bool = False
) -> BuildRequest:
    """The request of a client's Solve.

    `inputs`: images of earlier builds of the same client, by the client's names. `host_network`: the client allows
    steps the host's network. Raises: InvalidArgument, NotSupported.
    """
    _refuse_unsupported_options(frontend, options)
    contexts, paths = _parse_named_contexts(options, inputs)
    context = options.get("context", "")
    paths[CONTEXT] = context or options.get("contextkey", CONTEXT)
    paths[DOCKERFILE] = options.get("dockerfilekey", "") or context or DOCKERFILE
    caches = _parse_caches(options)
    platforms = _split_words(options.get("platform", ""))
    no_cache, network = options.get("no-cache"), options.get("force-network-mode", "")
    request = BuildRequest(
        dockerfile=options.get("filename", ""),
        locations=paths,
        contexts=contexts,
        target=options.get("target", ""),
        platform=platforms[0] if len(platforms) == 1 else "",
        platforms=platforms if len(platforms) > 1 else (),
        build_args=_with_prefix(options, "build-arg:"),
        labels=_with_prefix(options, "label:"),
        no_cache=no_cache == "",
        no_cache_stages=_split_words((no_cache or "").lower()),
        cache_from=caches.images,
        client_caches=caches.directories,
        service_caches=caches.services,
        unusable_caches=caches.others,
        pull=options.get("image-resolve-mode") == "pull",
        cgroup_parent=options.get("cgroup-parent", ""),
        shm_size=_parse_number("shm-size", options.get("shm-size", "")),
        network_mode="" if network in SANDBOXES else network,
        host_network=host_network,
        extra_hosts=[_parse_host(entry) for entry in _split_words(options.get("add-hosts", ""))],
        ulimits=[_parse_ulimit(entry) for entry in _split_words(options.get("ulimit", ""))],
    )
    check(request)
    return request


def check(request: BuildRequest) -> None:
    """Refuse options that only BuildKit can fulfil. Raises: InvalidArgument, NotSupported."""
    syntax = request.build_args.get("BUILDKIT_SYNTAX")
    if syntax and not is_built_in(syntax):
        raise _other_frontend(syntax)
    if "," in request.platform:
        raise NotSupported(f"several platforms in one build ({request.platform}) are offered to buildx alone")
    for host in request.extra_hosts:
        name, _, address = host.partition(":")
        if not name or not address:
            raise InvalidArgument(f"invalid host {host!r}")
    for limit in request.ulimits:
        if min(limit.soft, limit.hard) < -1:
            raise InvalidArgument(f"invalid ulimit {limit.name}={limit.soft}:{limit.hard}")
    if request.network_mode not in ("", "host", "none"):
        raise InvalidArgument(f"invalid network mode {request.network_mode!r}")


def is_built_in(syntax: str) -> bool:
    """Whether this engine has the frontend of an image. `syntax`: the image, as in a `# syntax=` line."""
    name = syntax.split()[0] if syntax.split() else ""
    for host in _HUB:
        name = name.removeprefix(host)
    name = name.partition("@")[0]
    above, slash, last = name.rpartition("/")
    return f"{above}{slash}{last.partition(':')[0]}" in _BUILT_IN


def is_address(path: str) -> bool:
    """Whether a context location is a repository or an archive, and no directory of the client's."""
    return "://" in path or path.startswith(("git@", "github.com/"))


def _refuse_unsupported_options(frontend: str, options: Mapping[str, str]) -> None:
    image = options.get("source", "") if frontend == GATEWAY else ""
    if image and not is_built_in(image):
        raise _other_frontend(image)
    if frontend != FRONTEND and not image:
        raise NotSupported(f"frontend {frontend or 'of the client'}: only {FRONTEND} is offered")
    if options.get("requestid"):
        raise NotSupported(f"{options['requestid']} (--call, --print) is not offered")


def _other_frontend(image: str) -> NotSupported:
    return NotSupported(f"frontend {image}: only docker/dockerfile is offered, which is built in")


def _parse_named_contexts(
    options: Mapping[str, str], inputs: Mapping[str, str]
) -> tuple[dict[str, str], dict[str, str]]:
    """`--build-context`: the `contexts` and `paths` of the request."""
    contexts: dict[str, str] = {}
    paths: dict[str, str] = {}
    wanted = _with_prefix(options, "context:")
    several = Counter(key.partition("::")[0] for key in wanted)
    for key, value in wanted.items():
        name, _, platform = key.partition("::")
        kind, _, rest = value.partition(":")
        if kind == "docker-image":
            contexts[name] = rest.removeprefix("//")
        elif kind == "input":
            if rest not in inputs:
                raise InvalidArgument(f"context {name}: nothing was built for {rest}")
            contexts[name] = inputs[rest]
            if several[name] > 1:
                contexts[f"{name}::{platform}"] = inputs[rest]
        elif value.startswith(LAYOUT):
            if not references.parse(value.removeprefix(LAYOUT)).digest:
                raise InvalidArgument(f"context {name}: {value} has no digest")
            contexts[name] = value
        elif kind == "local" or is_address(value):
            if name in (CONTEXT, DOCKERFILE):
                raise InvalidArgument(f"a build context can't be named {name}")
            contexts[name], paths[name] = "", rest if kind == "local" else value
        if name not in contexts:
            raise NotSupported(f"context {name}: {value} is not offered")
    return contexts, paths


class _Caches(NamedTuple):
    """What `--cache-from` names."""

    images: list[str]
    directories: dict[str, str]
    """See `BuildRequest.client_caches`."""
    services: list[dict[str, str]]
    """See `BuildRequest.service_caches`."""
    others: list[str]
    """Kinds that are not offered."""


def _parse_caches(options: Mapping[str, str]) -> _Caches:
    text = options.get("cache-imports", "")
    caches = _Caches(_split_words(options.get("cache-from", "")), {}, [], [])
    try:
        entries = json.loads(text) if text else []
        for entry in entries or []:
            attributes = entry.get("Attrs") or {}
            if entry.get("Type") == "registry" and attributes.get("ref"):
                caches.images.append(attributes["ref"])
            elif entry.get("Type") == "local" and attributes.get("src") and attributes.get("digest"):
                caches.directories[str(attributes["src"])] = str(attributes["digest"])
            elif entry.get("Type") == "gha":
                caches.services.append({str(key): str(value) for key, value in attributes.items()})
            else:
                caches.others.append(str(entry.get("Type")))
    except ValueError, TypeError, AttributeError:
        raise InvalidArgument(f"invalid cache-imports: {text[:200]!r}") from None
    return caches


def _with_prefix(options: Mapping[str, str], prefix: str) -> dict[str, str]:
    return {key.removeprefix(prefix): value for key, value in options.items() if key.startswith(prefix)}


def _split_words(text: str) -> list[str]:
    return [word.strip() for word in text.split(",") if word.strip()]


def _parse_host(text: str) -> str:
    name, equals, address = text.partition("=")
    if not equals:
        raise InvalidArgument(f"invalid host {text!r}")
    return f"{name}:{address}"


def _parse_ulimit(text: str) -> Ulimit:
    name, _, limits = text.partition("=")
    soft, _, hard = limits.partition(":")
    return Ulimit(name=name, soft=_parse_limit(text, soft), hard=_parse_limit(text, hard or soft))


def _parse_limit(text: str, value: str) -> int:
    return -1 if value == "-1" else _parse_number(f"ulimit {text}", value or "none")


def _parse_number(name: str, text: str) -> int:
    number = parse_whole_number(text) if text else 0
    if number is None:
        raise InvalidArgument(f"invalid value for {name}: {text[:40]!r} is not a whole number")
    return number
