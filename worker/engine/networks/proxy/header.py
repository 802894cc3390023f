"""Headers of the PROXY protocol, version 2, which tell a server the client's address. Pure; standard library only.

Wire format: https://www.haproxy.org/download/2.9/doc/proxy-protocol.txt, section 2.2. Datagrams get no header.
"""

import struct
from ipaddress import ip_address

SIGNATURE = b"\r\n\r\n\x00\r\nQUIT\n"
VERSION_2_PROXY = 0x21
TCP_OVER_IPV4, TCP_OVER_IPV6 = 0x11, 0x21
_PORTS = struct.Struct("!HH")
_HEAD = struct.Struct(f"!{len(SIGNATURE)}sBBH")

Address = tuple[str, int]
"""(address, port)"""


def header(client: Address, reached: Address) -> bytes:
    """The header for a connection: the client's address, and the address that the client has connected to."""
    body = ip_address(client[0]).packed + ip_address(reached[0]).packed + _PORTS.pack(client[1], reached[1])
    kind = TCP_OVER_IPV6 if ":" in client[0] else TCP_OVER_IPV4
    return _HEAD.pack(SIGNATURE, VERSION_2_PROXY, kind, len(body)) + body
