"""Represents an image as a BuildKit graph. Clients can use the graph as the input of their next build, and send it back
unchanged. Pure."""

from api.errors import InvalidArgument, NotSupported
from api.wire.protobuf import decode, encode
from worker.engine.buildkit.messages import Definition, Empty, Input, Op, Source
from worker.engine.images.reference import digest_of

_SCHEME = "shoal-image://"


def definition_of(image: str) -> Definition:
    """A graph with a source for the image and an end. It needs metadata: clients treat a graph without metadata as
    empty."""
    source = encode(Op(source=Source(identifier=f"{_SCHEME}{image}")))
    end = encode(Op(inputs=[Input(digest=digest_of(source))]))
    return Definition(ops=[source, end], metadata={digest_of(source): Empty(), digest_of(end): Empty()})


def image_of(definition: Definition) -> str:
    """The image of such a graph. Raises NotSupported for any other graph."""
    for data in definition.ops:
        try:
            op = decode(Op, data)
        except InvalidArgument:
            continue
        if op.source is not None and op.source.identifier.startswith(_SCHEME):
            return op.source.identifier.removeprefix(_SCHEME)
    raise NotSupported("a graph of steps (LLB) as a build context is not offered")
