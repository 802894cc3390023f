"""Throughput of an overlay network inside WireGuard, beside plain VXLAN inside a plain WireGuard link.

Both use the same implementation and MTU between the same two hosts, in turns. Aim: 0.9 of the plain link.
"""

import os
import statistics
from functools import partial

from benchmarks import network
from benchmarks.results import keep
from lab import swarm
from lab.lab import Lab, running
from lab.paths import WIREGUARD_TOOLS
from lab.wait import until

HOSTS = ("w1", "w2")
BYTES = 64 << 20
_LINK = """
PATH=$0:$PATH
if ! ip link add plain-wg type wireguard 2>/dev/null; then
    setsid wireguard-go -f plain-wg </dev/null >/dev/null 2>&1 &
    until [ -S /run/wireguard/plain-wg.sock ]; do sleep 0.1; done
fi
wg genkey | wg set plain-wg listen-port 51821 private-key /dev/stdin
wg show plain-wg public-key
"""
_PLAIN = """
"$0/wg" set plain-wg peer "$1" endpoint "$2:51821" allowed-ips "10.251.0.$4/32"
ip address add "10.251.0.$3/24" dev plain-wg
ip link set plain-wg mtu 1420 up
ip link add plain type vxlan id 99 dstport 4790 remote "10.251.0.$4"
ip address add "10.250.0.$3/24" dev plain
ip link set plain mtu 1370 up
"""


def run(*, turns: int) -> None:
    with running(f"bench{os.getpid()}", managers=1, workers=2) as lab:
        swarm.form(lab)
        for host in lab.state().hosts:
            lab.provide_wireguard(host)
        _shell(lab, "m1", "shoal wireguard on")
        lab.docker("m1", "network", "create", "-d", "overlay", "bench")
        lab.docker("m1", "service", "create", "--name=ask", "--network=bench", "--mode=global", *network.SLEEPER)
        pids = [until(partial(network.client, lab, host), timeout_s=30, what=host) for host in HOSTS]
        keys = [_shell(lab, host, _LINK) for host in HOSTS]
        for own, other in ((0, 1), (1, 0)):
            _shell(lab, HOSTS[own], _PLAIN, keys[other], lab.host(HOSTS[other]).address, str(own + 1), str(other + 1))
        sender, receiver = (["nsenter", "-t", str(pid), "-n"] for pid in pids)
        target = _shell(lab, "w2", f"{' '.join(receiver)} ip -4 -o address show eth0 | sed 's/.*inet //; s,/.*,,'")
        servers = [network.serve(lab, receiver, target), network.serve(lab, [], network.PLAIN[1])]
        try:
            pairs = [
                (network.send(lab, sender, target, BYTES), network.send(lab, [], network.PLAIN[1], BYTES))
                for _ in range(turns)
            ]
        finally:
            for server in servers:
                server.terminate()
                server.wait()
    overlay, plain = (round(statistics.median(each), 1) for each in zip(*pairs, strict=True))
    print(f"overlay {overlay} MB/s, plain VXLAN in plain WireGuard {plain} MB/s: {overlay / plain:.2f} (aim 0.9)")
    print(f"kept in {keep('wireguard', {'megabytes_per_s': {'overlay': overlay, 'plain': plain}})}")


def _shell(lab: Lab, host: str, script: str, *arguments: str) -> str:
    done = lab.run(host, "sh", "-ec", script, str(WIREGUARD_TOOLS), *arguments, timeout_s=180)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()
