"""Statements about images (in-toto), as indexes carry them: a manifest of its own for each image, which names the image
and has a layer for each statement. No engine runs such a manifest, for its platform is unknown. Pure.
"""

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

import msgspec

from api.types.build import Attestation
from api.types.image import AttestationStatement
from base import decoding
from worker.engine.images.manifest import OCI_CONFIG, OCI_MANIFEST, Descriptor
from worker.engine.images.platforms import Platform
from worker.engine.images.reference import Reference, digest_of

_STATEMENT = "https://in-toto.io/Statement/v0.1"
_LAYER = "application/vnd.in-toto+json"
_NOWHERE = {"architecture": "unknown", "os": "unknown"}
_REFERS, _KIND, _OWN_KIND = "vnd.docker.reference.digest", "vnd.docker.reference.type", "attestation-manifest"
_NAMELESS = "_"
"""The subject's name, where the image has none."""


class Subject(msgspec.Struct, frozen=True):
    """What a statement is about."""

    name: str
    sha256: str


class Attached(msgspec.Struct, frozen=True):
    """The manifest of an image's statements."""

    blobs: Mapping[str, bytes]
    """By digest."""
    manifest: bytes
    entry: Mapping[str, Any]
    """The manifest, as the index names it."""


def package_url(reference: Reference, platform: Platform, kind: str = "docker") -> str:
    """An image as statements name it: `pkg:docker/alpine@3.17?platform=linux%2Famd64`. `kind`: `oci` for an image that
    came from no registry."""
    path = "/".join(quote(part, safe="") for part in reference.familiar_name.split("/"))
    version = f"@{quote(reference.tag, safe='')}" if reference.tag else ""
    digest = f"digest={quote(reference.digest, safe='')}&" if reference.digest else ""
    return f"pkg:{kind}/{path}{version}?{digest}platform={quote(str(platform.usual), safe='')}"


def encode_statement(attestation: Attestation, subjects: Sequence[Subject]) -> bytes:
    """The whole statement, as JSON."""
    return msgspec.json.encode(
        {
            "_type": _STATEMENT,
            "predicateType": attestation.kind,
            "subject": [{"name": subject.name, "digest": {"sha256": subject.sha256}} for subject in subjects],
            "predicate": msgspec.Raw(attestation.predicate),
        }
    )


def attach(
    digest: str, references: Sequence[Reference], platform: Platform, attestations: Sequence[Attestation]
) -> Attached:
    """Statements about the image whose manifest has this digest. `references`: the image's names."""
    names = [package_url(reference, platform) for reference in references] or [_NAMELESS]
    subjects = [Subject(name, digest.removeprefix("sha256:")) for name in names]
    layers, blobs = [], {}
    for attestation in attestations:
        raw = encode_statement(attestation, subjects)
        blobs[digest_of(raw)] = raw
        layers.append({**_make_descriptor(_LAYER, raw), "annotations": {"in-toto.io/predicate-type": attestation.kind}})
    diff_ids = [layer["digest"] for layer in layers]
    config = msgspec.json.encode({**_NOWHERE, "config": {}, "rootfs": {"type": "layers", "diff_ids": diff_ids}})
    blobs[digest_of(config)] = config
    about = {
        "schemaVersion": 2,
        "mediaType": OCI_MANIFEST,
        "config": _make_descriptor(OCI_CONFIG, config),
        "layers": layers,
    }
    manifest = msgspec.json.encode(about)
    refers = {_REFERS: digest, _KIND: _OWN_KIND}
    return Attached(
        blobs, manifest, {**_make_descriptor(OCI_MANIFEST, manifest), "annotations": refers, "platform": _NOWHERE}
    )


def subject_of(entry: Descriptor) -> str:
    """The digest of the manifest that an index's entry has statements about; "" for any other entry."""
    about = entry.annotations or {}
    return about.get(_REFERS, "") if about.get(_KIND) == _OWN_KIND else ""


class _Statement(msgspec.Struct):
    predicate: msgspec.Raw
    kind: str = msgspec.field(name="predicateType")


def list_statements(attached: Attached) -> list[AttestationStatement]:
    """The statements of a manifest, as they are. Layers that are no statements are skipped."""
    statements = []
    for layer in msgspec.json.decode(attached.manifest)["layers"]:
        raw = attached.blobs[layer["digest"]]
        with contextlib.suppress(msgspec.MsgspecError, UnicodeError, RecursionError):
            kind = decoding.from_json(raw, _Statement).kind
            statements.append(AttestationStatement(descriptor=layer, predicate_type=kind, statement=msgspec.Raw(raw)))
    return statements


def statements_in(attached: Attached) -> list[Attestation]:
    """The statements of a manifest, to write them again. Layers that are no statements are passed over."""
    statements = []
    for layer in msgspec.json.decode(attached.manifest)["layers"]:
        with contextlib.suppress(msgspec.MsgspecError, UnicodeError, RecursionError):
            attestations = decoding.from_json(attached.blobs[layer["digest"]], _Statement)
            statements.append(Attestation(attestations.kind, bytes(attestations.predicate), ""))
    return statements


def _make_descriptor(kind: str, raw: bytes) -> dict[str, Any]:
    return {"mediaType": kind, "digest": digest_of(raw), "size": len(raw)}
