"""A server that tells TCP and UDP clients their address, and its clients. Needs only the standard library.

serve PORT...                         prints a line when it listens
ask SECONDS SOURCE_PORT ADDRESS,PORT,PROTOCOL...   prints a JSON list: the address that each server has seen, or null.
                                      The datagrams come from consecutive ports, the first of which is SOURCE_PORT
watch ADDRESS,PORT,PROTOCOL...        asks until its input ends, and prints the ports that have responded
hold ADDRESS,PORT,PROTOCOL...         keeps one flow to each. For each line of input, it prints a JSON list: whether
                                      each responds. TCP needs a server that echoes
flood ADDRESS PORT tcp|udp COUNT [BYTES]   prints a JSON object with the failures and the seconds
"""

import itertools
import json
import select
import selectors
import socket
import struct
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

KINDS = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
FLOOD_WAIT_S = 20
IP_MTU_DISCOVER, NEVER = 10, 0


def serve(ports):
    selector = selectors.DefaultSelector()
    for port in ports:
        for kind in KINDS.values():
            server = socket.socket(socket.AF_INET6, kind)
            server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            server.bind(("::", int(port)))
            if kind == socket.SOCK_STREAM:
                server.listen(1024)
            selector.register(server, selectors.EVENT_READ, kind)
    print("listening", flush=True)
    while True:
        for key, _ in selector.select():
            with suppress(OSError):
                if key.data == socket.SOCK_STREAM:
                    client, peer = key.fileobj.accept()
                    with client:
                        client.sendall(peer[0].removeprefix("::ffff:").encode())
                        client.settimeout(1)
                        client.recv(1)  # the client resets the connection, so that neither side keeps it
                else:
                    _, peer = key.fileobj.recvfrom(65536)
                    key.fileobj.sendto(peer[0].removeprefix("::ffff:").encode(), peer)


def ask(address, port, protocol, wait_s, size=1, source_port=0):
    """A datagram is sent once, and may be fragmented."""
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, KINDS[protocol]) as client:
        client.settimeout(wait_s)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        try:
            if protocol == "udp":
                client.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, NEVER)
                client.bind(("", source_port))
            client.connect((address, int(port)))
            if protocol == "udp":
                client.send(bytes(size))
            return client.recv(100).decode() or None
        except OSError:
            return None


def ask_all(wait_s, first_source_port, targets):
    with ThreadPoolExecutor(len(targets)) as pool:
        ports = itertools.count(first_source_port)
        return list(pool.map(lambda target, port: ask(*target, wait_s, source_port=port), targets, ports))


def watch(targets):
    print("watching", flush=True)
    reached = set()
    with ThreadPoolExecutor(len(targets)) as pool:
        while not select.select([sys.stdin], [], [], 0.01)[0]:
            reached.update(pool.map(lambda target: ask(*target, 0.05) and int(target[1]), targets))
    return sorted(reached - {None})


def hold(targets):
    clients = [
        socket.socket(socket.AF_INET6 if ":" in target[0] else socket.AF_INET, KINDS[target[2]]) for target in targets
    ]
    for client, (address, port, _) in zip(clients, targets, strict=True):
        client.settimeout(1)
        client.connect((address, int(port)))
    for _ in sys.stdin:
        with ThreadPoolExecutor(len(clients)) as pool:
            print(json.dumps(list(pool.map(responds, clients))), flush=True)


def responds(client):
    try:
        client.send(b"x")
        return bool(client.recv(100))
    except OSError:
        return False


def count_repeated_syns():
    with open("/proc/net/netstat") as file:
        names, values = (line.split() for line in file if line.startswith("TcpExt:"))
    return int(values[names.index("TCPSynRetrans")])


def flood(address, port, protocol, count, size=1):
    """Each datagram has a source port of its own, so it is the first of its flow."""
    repeated, began = count_repeated_syns(), time.monotonic()
    lost = sum(
        ask(address, port, protocol, FLOOD_WAIT_S, int(size), 2000 + number % 30_000) is None
        for number in range(int(count))
    )
    return {"lost": lost, "repeated": count_repeated_syns() - repeated, "seconds": time.monotonic() - began}


def main(command, *words):
    if command == "serve":
        serve(words)
    elif command == "ask":
        print(json.dumps(ask_all(float(words[0]), int(words[1]), [text.split(",") for text in words[2:]])))
    elif command == "hold":
        hold([text.split(",") for text in words])
    elif command == "watch":
        print(json.dumps(watch([text.split(",") for text in words])))
    else:
        print(json.dumps(flood(*words)))


if __name__ == "__main__":
    main(*sys.argv[1:])
