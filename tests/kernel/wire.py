"""Run on the switch between two hosts, or inside a container: what goes by, until the input ends.

One line of JSON: `protocols` (IP protocol to packets, between the given hosts if there are any), `ports` (UDP
destination ports), `vnis` (of VXLAN packets), `keys` (sender to SPIs), `clear` (packets with the marker in them).
"""

import json
import select
import socket
import sys

marker, hosts = sys.argv[1].encode(), set(sys.argv[2:])
link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
link.setsockopt(socket.SOL_SOCKET, 33, 1 << 24)  # SO_RCVBUFFORCE: nothing may pass unseen
protocols: dict[int, int] = {}
ports: set[int] = set()
vnis: set[int] = set()
keys: dict[str, set[str]] = {}
clear = 0
print("ready", flush=True)
while True:
    ready, _, _ = select.select([link, sys.stdin], [], [])
    if link not in ready:
        break
    packet = link.recv(65535)[14:]
    source, target = socket.inet_ntoa(packet[12:16].ljust(4)), socket.inet_ntoa(packet[16:20].ljust(4))
    if packet[:1] != b"\x45" or (hosts and not {source, target} <= hosts):
        continue
    protocols[packet[9]] = protocols.get(packet[9], 0) + 1
    clear += marker in packet
    if packet[9] == socket.IPPROTO_UDP:
        ports.add(int.from_bytes(packet[22:24], "big"))
        if packet[28:32] == b"\x08\0\0\0":
            vnis.add(int.from_bytes(packet[32:35], "big"))
    if packet[9] == socket.IPPROTO_ESP:
        keys.setdefault(source, set()).add(packet[20:24].hex())
found = {"protocols": protocols, "ports": sorted(ports), "vnis": sorted(vnis), "clear": clear}
print(json.dumps(found | {"keys": {sender: sorted(spis) for sender, spis in keys.items()}}), flush=True)
