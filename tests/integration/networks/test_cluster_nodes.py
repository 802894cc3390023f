"""Containers that are nodes of kind or k3d use their gateway's address as the name server, for themselves and for their
pods."""

import pytest

from tests.integration.shoald import Api

pytestmark = [pytest.mark.root, pytest.mark.api_version("1.44")]

NODE = """
echo "nameserver $GATEWAY" >/etc/resolv.conf
nslookup -type=a peer.
echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet  # as kube-proxy does
unshare -n sleep 60 &
until [ "$(readlink /proc/$!/ns/net)" != "$(readlink /proc/self/ns/net)" ]; do :; done
ip link add pod type veth && ip link set veth0 netns $!
ip addr add 10.244.0.1/24 dev pod && ip link set pod up
nsenter -t $! -n sh -c 'ip addr add 10.244.0.2/24 dev veth0; ip link set veth0 up
    ip route add default via 10.244.0.1; nslookup -type=a peer.'
"""


def test_a_node_and_its_pods_resolve_names_at_the_gateway(api: Api) -> None:
    api.ok("POST", "/networks/create", {"Name": "kind"})
    host = {"NetworkMode": "kind", "Privileged": True}
    peer = api.inspect(api.run("peer", host=host))["NetworkSettings"]["Networks"]["kind"]
    env, answer = [f"GATEWAY={peer['Gateway']}"], f"Address: {peer['IPAddress']}\n"
    output = api.output("sh", "-c", NODE, host=host, Env=env, Labels={"io.x-k8s.kind.cluster": "kind"})
    assert output.count(answer) == 2, output
    ordinary = api.output("sh", "-c", "timeout 1 nslookup -type=a peer. $GATEWAY", host=host, Env=env)
    assert answer not in ordinary, "other containers still reach a DNS server on the host"
