"""Tells a page, which is a response that is meant to end, from a stream. Pure.

`show sess ID` prints whether a response has a length, which decides most cases. For the others a rule sets the
priority, the only property that both a rule can set and that command prints. A busy proxy lets one or two batches of
other work go before such a response, so no other gets a mark.
"""

import re
from typing import Final

_PAGE_NICE: Final = 1
_STREAM_NICE: Final = 2

FRONTEND_RULES: Final = f"""\
  acl has_length res.hdr(content-length) -m found
  http-response set-nice {_PAGE_NICE} if !has_length {{ res.fhdr(content-type) -i -m beg text/html }}
  http-response set-nice {_STREAM_NICE} if has_length {{ res.fhdr(content-type) -i -m beg text/event-stream }}"""
COMPRESSION_RULE: Final = f"http-response set-nice {_PAGE_NICE} if {{ res.hdr(content-length) -m found }}"
"""For a backend that compresses, because HAProxy then forgets the length. The frontend's rules apply after it."""

# The manual does not describe this output, so the tests check it with each supported version.
_RESPONSE: Final = re.compile(r"^ *txn=\S+ .*? status=(?P<status>\d+) .*? rsp\.f=(?P<flags>\w+)", re.MULTILINE)
_HAS_LENGTH: Final = 0x1
"""HTTP_MSGF_CNT_LEN"""


def is_page(details: str) -> bool:
    """`details`: the output of `show sess ID`. Returns False if the stream has ended."""
    response = _RESPONSE.search(details)
    # A 5xx has been counted as failed already, and a WebSocket has the status 101.
    if response is None or not 200 <= int(response["status"]) < 500:
        return False
    if f" nice={_STREAM_NICE} " in details:
        return False
    return f" nice={_PAGE_NICE} " in details or bool(int(response["flags"], 16) & _HAS_LENGTH)
