"""Where an image comes from (`--provenance`), in the words of SLSA 0.2 and 1, with the fields that BuildKit adds. Pure.

Of BuildKit's fields, the graph of steps and its layers are left out: there is no such graph here. The Dockerfile says
the same.
"""

import base64
import csv
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from api.errors import InvalidArgument
from api.types.build import CONTEXT, Attestation, BuildInputs
from base.clock import rfc3339nano
from worker.engine.buildkit.messages import SourceInfo
from worker.engine.buildkit.options import SESSION_HOST, is_address
from worker.engine.images.platforms import HOST

DEFAULT_SCANNER: Final = "docker/buildkit-syft-scanner:stable-1"
_PREFIX = "attest:"
_KINDS = {"v0.2": "https://slsa.dev/provenance/v0.2", "v1": "https://slsa.dev/provenance/v1"}
_BUILD_02 = "https://mobyproject.org/buildkit@v1"
_BUILD_1 = "https://github.com/moby/buildkit/blob/master/docs/attestations/slsa-definitions.md"
_OF_THE_HOST = {"cgroup-parent", "image-resolve-mode", "platform", "cache-imports", "cache-from"}
"""Options that don't change the result."""
_PRIVATE = ("build-arg:", "label:")
"""Options whose values `mode=min` keeps to itself."""


class ProvenanceOptions(msgspec.Struct, frozen=True):
    """What `--provenance`, `--sbom` and `--attest` ask for."""

    provenance: bool = False
    whole: bool = True
    """With arguments, secrets and the Dockerfile (`mode=max`)."""
    version: str = "v0.2"
    builder: str = ""
    """The address of the build."""
    reproducible: bool = False
    file: str = "provenance.json"
    scanner: str = ""
    """See `BuildRequest.scanner`."""

    def __bool__(self) -> bool:
        return self.provenance or bool(self.scanner)


def parse_options(options: Mapping[str, str]) -> ProvenanceOptions:
    """Parse the provenance options of a build. Raises InvalidArgument.

    buildx asks every build for a provenance that is `inline-only`, unless told otherwise. An image gets a provenance
    only when somebody asks for one, so this is not a request.
    """
    parsed = ProvenanceOptions()
    for key, text in options.items():
        if not key.startswith(_PREFIX):
            continue
        kind, fields = key.removeprefix(_PREFIX), _parse_fields(text)
        if fields.get("disabled") == "true":
            continue
        if kind == "sbom":
            parsed = replace(parsed, scanner=fields.get("generator") or DEFAULT_SCANNER)
        elif kind != "provenance":
            raise InvalidArgument(f'unknown attestation type "{kind[:40]}"')
        elif fields.get("inline-only") != "true":
            parsed = _parse_provenance(parsed, fields)
    return parsed


def _parse_provenance(parsed: ProvenanceOptions, fields: Mapping[str, str]) -> ProvenanceOptions:
    mode, version = fields.get("mode") or "max", fields.get("version") or "v0.2"
    if mode not in ("min", "max"):
        raise InvalidArgument(f'invalid mode "{mode[:40]}"')
    if version not in _KINDS:
        raise InvalidArgument(f"invalid provenance SLSA version: {version[:40]}")
    return replace(
        parsed,
        provenance=True,
        whole=mode == "max",
        version=version,
        builder=fields.get("builder-id", ""),
        reproducible=fields.get("reproducible") == "true",
        file=_check_file_name(fields.get("filename") or parsed.file),
    )


def _check_file_name(name: str) -> str:
    if "/" in name or name in (".", ".."):
        raise InvalidArgument(f"invalid filename of a provenance: {name[:40]!r}")
    return name


def _parse_fields(text: str) -> dict[str, str]:
    try:
        words = next(csv.reader([text], strict=True), [])
    except csv.Error as error:
        raise InvalidArgument(f"invalid attestation {text[:40]!r}: {error}") from None
    return {key.strip(): value for key, _, value in (word.partition("=") for word in words)}


class Material(msgspec.Struct, frozen=True):
    """Something that went into the image."""

    uri: str
    algorithm: str
    digest: str

    def as_json(self) -> dict[str, Any]:
        return {"uri": self.uri, "digest": {self.algorithm: self.digest}}


class BuildMetadata(msgspec.Struct, frozen=True):
    """How a build went."""

    name: str
    frontend: str
    options: Mapping[str, str]
    locations: Mapping[str, str]
    """See `BuildRequest.locations`."""
    source: SourceInfo | None
    """The Dockerfile."""
    taken: BuildInputs
    images: Sequence[Material]
    """The images in `taken`."""
    started_ns: int
    finished_ns: int


def build_provenance(options: ProvenanceOptions, story: BuildMetadata) -> Attestation:
    """The statement for the images of a build."""
    taken = story.taken
    materials = [
        *story.images,
        *(Material(address, "sha1", commit) for address, commit in taken.repositories.items()),
        *(Material(address, "sha256", digest) for address, digest in taken.files.items()),
    ]
    own = sorted(name for name, source in story.locations.items() if not _is_elsewhere(source))
    complete = not own and set(story.locations.values()) <= {material.uri for material in materials}
    hermetic = complete and not taken.network
    vcs = {key.removeprefix("vcs:"): value for key, value in story.options.items() if key.startswith("vcs:") and value}
    about: dict[str, Any] = {"vcs": vcs} if vcs else {}
    if options.whole and story.source is not None:
        data = base64.b64encode(story.source.data).decode()
        about["source"] = {"infos": [{"filename": story.source.filename, "language": "Dockerfile", "data": data}]}
    parameters, nothing_left_out = _build_parameters(options, story, own)
    start = _config_source(story, materials)
    times = [rfc3339nano(time_ns) for time_ns in (story.started_ns, story.finished_ns)]
    described = [material.as_json() for material in materials]
    if options.version == "v1":
        predicate: dict[str, Any] = {
            "buildDefinition": {
                "buildType": _BUILD_1,
                "externalParameters": {"configSource": start, "request": parameters},
                "internalParameters": {"builderPlatform": str(HOST.usual)},
                "resolvedDependencies": described,
            },
            "runDetails": {
                "builder": {"id": options.builder},
                "metadata": {
                    "invocationID": story.name,
                    "startedOn": times[0],
                    "finishedOn": times[1],
                    "buildkit_metadata": about,
                    **({"buildkit_hermetic": True} if hermetic else {}),
                    "buildkit_completeness": {"request": nothing_left_out, "resolvedDependencies": complete},
                    "buildkit_reproducible": options.reproducible,
                },
            },
        }
    else:
        path = start.pop("path", None)
        predicate = {
            "builder": {"id": options.builder},
            "buildType": _BUILD_02,
            "materials": described,
            "invocation": {
                "configSource": {**start, **({"entryPoint": path} if path else {})},
                "parameters": parameters,
                "environment": {"platform": str(HOST.usual)},
            },
            "metadata": {
                "buildInvocationID": story.name,
                "buildStartedOn": times[0],
                "buildFinishedOn": times[1],
                "completeness": {"parameters": nothing_left_out, "environment": True, "materials": complete},
                "reproducible": options.reproducible,
                f"{_BUILD_02}#metadata": about,
                **({f"{_BUILD_02}#hermetic": True} if hermetic else {}),
            },
        }
    return Attestation(_KINDS[options.version], msgspec.json.encode(predicate), options.file)


def _build_parameters(
    provenance_options: ProvenanceOptions, story: BuildMetadata, own: Sequence[str]
) -> tuple[dict[str, Any], bool]:
    """What the build was asked for, and whether that is all."""
    options = {
        key: value
        for key, value in story.options.items()
        if key not in _OF_THE_HOST and key not in (CONTEXT, "filename") and not key.startswith((_PREFIX, "vcs:"))
    }
    shown = (
        options
        if provenance_options.whole
        else {key: value for key, value in options.items() if not key.startswith(_PRIVATE)}
    )
    requested = {"secrets": story.taken.secrets, "ssh": story.taken.agents} if provenance_options.whole else {}
    groups = {
        name: [
            {"id": identifier, **({} if required else {"optional": True})}
            for identifier, required in sorted(ids.items())
        ]
        for name, ids in requested.items()
        if ids
    }
    parameters = {
        "frontend": story.frontend,
        **({"args": shown} if shown else {}),
        **groups,
        **({"locals": [{"name": entry} for entry in own]} if own else {}),
    }
    return parameters, provenance_options.whole or (
        shown == options and not story.taken.secrets and not story.taken.agents
    )


def _is_elsewhere(path: str) -> bool:
    """Whether others can fetch it, too: an archive from stdin has an address that only this build knows."""
    return is_address(path) and not path.startswith(f"http://{SESSION_HOST}/")


def _config_source(story: BuildMetadata, materials: Sequence[Material]) -> dict[str, Any]:
    """The file that the build began with, and its address."""
    address = story.locations.get(CONTEXT, "")
    config_source: dict[str, Any] = {}
    if _is_elsewhere(address):
        digests = {material.uri: {material.algorithm: material.digest} for material in materials}
        config_source = {"uri": address, **({"digest": digests[address]} if address in digests else {})}
    path = story.source.filename if story.source is not None else story.options.get("filename", "")
    return {**config_source, "path": path} if path else config_source
