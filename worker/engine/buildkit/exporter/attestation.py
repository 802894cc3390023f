"""Adds the provenance to the images of a build."""

from msgspec.structs import replace

from api.types.build import LAYOUT, BuildInputs, BuildRequest, Built
from worker.engine.buildkit.messages import BridgeSolve, ControlSolve, SourceInfo
from worker.engine.buildkit.provenance import BuildMetadata, Material, ProvenanceOptions, build_provenance
from worker.engine.images.attestations import package_url
from worker.engine.images.layout import described_manifest
from worker.engine.images.model import platform_of
from worker.engine.images.reference import is_full_id, parse
from worker.engine.images.store import ImageStore

AttestationRequest = ControlSolve | BridgeSolve
"""The messages that begin a build."""


async def add_attestations(
    store: ImageStore,
    options: ProvenanceOptions,
    name: str,
    parsed: AttestationRequest,
    request: BuildRequest,
    source: SourceInfo | None,
    built: Built,
    times_ns: tuple[int, int],
) -> Built:
    """`name`: the client's, of the build. `source`: the Dockerfile. `times_ns`: begin and end."""
    story = BuildMetadata(
        name=name,
        frontend=parsed.frontend,
        options=parsed.options,
        locations=request.locations,
        source=source,
        taken=built.taken,
        images=await _list_materials(store, built.taken),
        started_ns=times_ns[0],
        finished_ns=times_ns[1],
    )
    attestations, images = build_provenance(options, story), built.platforms.values() or [built.image]
    return replace(built, attestations={image: [*built.attestations.get(image, ()), attestations] for image in images})


async def _list_materials(store: ImageStore, taken: BuildInputs) -> list[Material]:
    """The images that a build took by their names, each with the digest of its manifest."""
    index, materials = store.index, []
    for name, image in taken.images:
        if is_full_id(name):  # an image of the same client's earlier build
            continue
        reference = parse(name.removeprefix(LAYOUT)).tagged()
        digest = reference.digest or index.digest_of(reference, image)
        if not digest:
            size = len(await store.config_bytes(image))
            digest = described_manifest(image, size, index.layers_of(image))["digest"]
        uri = package_url(reference, platform_of(index.configs[image]), "oci" if name.startswith(LAYOUT) else "docker")
        materials.append(Material(uri, "sha256", digest.removeprefix("sha256:")))
    return materials
