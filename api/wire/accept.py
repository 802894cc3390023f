"""Content negotiation for streams of JSON objects. Pure."""

NDJSON = "application/x-ndjson"
JSON_SEQ = "application/json-seq"
_OFFERED = ("application/jsonl", NDJSON, JSON_SEQ)


def json_stream_type(accept: str) -> str:
    """The media type that an Accept header prefers; "" if it names none of them. Wildcards do not count."""
    entries = [entry.replace(" ", "").lower().partition(";q=") for entry in accept.split(",")]
    qualities = {kind: (quality or "1").rstrip("0.") for kind, _, quality in entries if kind in _OFFERED}
    return max(filter(qualities.get, qualities), key=qualities.__getitem__, default="")


def record_separator(media_type: str) -> bytes:
    """What precedes each object (RFC 7464)."""
    return b"\x1e" if media_type == JSON_SEQ else b""
