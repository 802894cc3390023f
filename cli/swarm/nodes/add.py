"""`shoal node add`: from a host with SSH to a node of the swarm."""

import argparse
import contextlib
import os
import socket
import time
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network, ip_address
from typing import Any, Final

from api.client.client import Client
from api.client.target import resolve
from api.errors import Conflict, InvalidArgument, NotInSwarm, NotSupported, ShoalError, Unavailable
from api.rules.network import pools
from api.rules.network.iptables import WEB_PORTS, accept_command
from api.types.access import ACCESS_PORT, ClientView
from api.types.labels import SSH
from api.types.swarm_views import ManagerStatusView, NodeView, SwarmView
from api.types.system import SwarmInfo, SystemInfo
from api.types.wireguard import LINK, PORT, SUBNET, WireGuardChange, WireGuardStatus
from base.hostsocket import DOCKER
from cli import output
from cli.consent import confirm
from cli.swarm import wireguard
from cli.swarm.common.connection import connect
from cli.swarm.common.polling import Poll
from cli.swarm.nodes import contexts, dockercli, facts, firewall, packages, promotion, swarm, tunnel, vxlan
from cli.swarm.nodes.buildcache import Manager, managers_among
from cli.swarm.nodes.dockercli import Step
from cli.swarm.nodes.host import SOCKET, Host
from cli.swarm.nodes.remove import undo_join
from cli.swarm.nodes.state import FIREWALL, RESTORE, address_of, is_healthy, is_manager, labels_of, name_of

CLOCK_S: Final = 30
CONNECT_S: Final = 3.0
JOINING_S: Final = 90
_DOCTOR: Final = "exec shoal doctor"


def add(args: argparse.Namespace) -> str:
    with contextlib.ExitStack() as stack:
        client = None if _is_first(args) else stack.enter_context(connect(args, changes=True))
        if client is not None and not _fetch_swarm_info(client).control_available:
            raise NotInSwarm(f"{client.target.name} is not a swarm manager. To create a swarm, pass --new-swarm")
        addition = _Addition(stack.enter_context(Host(args.destination)), client, args)
        steps = list(addition.steps())
        output.warn(*addition.warnings())
        if not confirm([text for text, _ in steps], args):
            return "dry run: nothing was changed"
        for text, step in steps:
            output.note(f"{addition.facts.hostname}: {text}")
            step()
        return f"{addition.facts.hostname} is a {addition.role} of the swarm"


def _is_first(args: argparse.Namespace) -> bool:
    """Whether the user has no swarm yet. A remote target that does not respond is an error instead."""
    if args.new_swarm:
        return True
    target = resolve(args.host, args.context)
    if args.host or args.context or os.environ.get("DOCKER_HOST") or not target.is_local:
        return False
    if not os.path.exists(target.path):
        return True
    with Client(target, version="") as client:
        info = client.get("/info", dict[str, Any])  # it may be dockerd
        return bool(info.get("Swarm", {}).get("LocalNodeState", "inactive") == "inactive")


def _fetch_swarm_info(client: Client) -> SwarmInfo:
    return client.get("/info", SystemInfo).swarm


def address_pools(wanted: Sequence[str], existing: SwarmView | None) -> list[str]:
    """Raises InvalidArgument. An existing swarm accepts its own pools, so that a command can be repeated."""
    try:
        chosen = pools.parse_pool_settings(wanted or [pools.CLOUD_POOL], 0, 0).pools
    except InvalidArgument as error:
        raise InvalidArgument(f"invalid --default-addr-pool: {error.message}") from None
    if len(chosen) == 1 and IPv4Network(chosen[0]).prefixlen == pools.SUBNET_SIZE:
        raise InvalidArgument(f"--default-addr-pool {chosen[0]} has room only for the ingress network: use a /16")
    if wanted and existing is not None and chosen != existing.default_addr_pool:
        raise InvalidArgument("--default-addr-pool applies only to a new swarm")
    return chosen


def _awaits_activation(node: NodeView) -> bool:
    return bool(node.spec["Availability"] == "pause" and labels_of(node).get(RESTORE) == "active")


def summarize_doctor(printed: str) -> list[str]:
    """Warnings about volumes, such as copies that a restore has left, are long and do not concern a new node."""
    lines = [line for line in printed.splitlines() if not line.startswith("ok ")]
    shown = [line for line in lines if line.split()[:2] != ["warning", "volumes:"]]
    if hidden := len(lines) - len(shown):
        shown.append(f"warning  volumes: shoal status --all shows {hidden} more about the swarm's data")
    return shown


def _port_state(hostname: str, port: int) -> str:
    try:
        socket.create_connection((hostname, port), timeout=CONNECT_S).close()
    except ConnectionRefusedError:
        return "reachable, unless a firewall rejects it; nothing listens there yet"
    except OSError as error:
        advice = "open it in the firewalls of the host and of the provider"
        return f"not reachable from here ({error.strerror or 'no response'}). To serve sites, {advice}"
    return "open"


class _Addition:
    """Its constructor and `steps` change nothing, and raise ShoalError for a host that cannot be added."""

    def __init__(self, host: Host, client: Client | None, args: argparse.Namespace) -> None:
        self._host, self._client, self._args = host, client, args
        self._nodes = client.get("/nodes", list[NodeView]) if client is not None else []
        manager = next((address_of(member) for member in self._nodes if is_manager(member)), "")
        self.facts = facts.parse(host.run(facts.SCRIPT, SOCKET, manager, what="check the host"))
        self._wireguard = WireGuardStatus() if client is None else wireguard.status_of(client)
        self._encrypts = not args.no_wireguard if client is None else self._wireguard.state in ("on", "turning on")
        self._change = WireGuardChange(enabled=True, subnet=args.wireguard_subnet, port=args.wireguard_port)
        tunnel.check_choice(self._change, self._wireguard, is_new=client is None and self._encrypts)
        self._tunnel_port = self._wireguard.port or args.wireguard_port or PORT
        self._skew_s = abs(self.facts.time - time.time())
        self._node_id = self._fetch_node_id() if self.facts.has_socket else ""
        self._joined_paused = False
        self._offer: packages.Offer | None = None
        existing = self._manager.get("/swarm", SwarmView) if client is not None or self._node_id else None
        self._pools = address_pools(args.default_addr_pool, existing)
        self._node = next((member for member in self._nodes if member.id == self._node_id), None)
        self._others = [member for member in self._nodes if member.id != self._node_id and address_of(member)]
        known = address_of(self._node) if self._node is not None else ""
        if known and args.advertise_addr not in (None, "", known):
            raise Conflict(f"{host.name} is already in the swarm with the address {known}. {self._new_address_hint()}")
        self._address = known or args.advertise_addr or self.facts.source or self._own_address()
        try:
            ip_address(self._address)
        except ValueError:
            raise InvalidArgument(f"{self._address} is not an IP address: pass --advertise-addr ADDRESS") from None
        is_one = client is None or args.manager or (self._node is not None and self._node.spec["Role"] == "manager")
        self.role = "manager" if is_one else "worker"
        self._promotes = args.manager and self._node is not None and not promotion.is_complete(self._node)

    def _new_address_hint(self) -> str:
        assert self._node is not None
        if any(is_manager(node) for node in self._others):
            return f"To change that, run shoal node remove {name_of(self._node)}, and add it again"
        return (
            "It is the only manager, so the swarm's services and secrets are lost if it leaves. To keep them, restart "
            f"its daemon with the setting swarm-default-advertise-addr={self._args.advertise_addr}"
        )

    def _own_address(self) -> str:
        """For the first node. SSH prefers IPv6, but WireGuard needs IPv4."""
        if ":" in self._host.ssh_address and self._encrypts:
            return self.facts.ipv4 or self._host.ssh_address
        return self._host.ssh_address

    def _fetch_node_id(self) -> str:
        """The host's node ID; empty if it is in no swarm."""
        info = _fetch_swarm_info(self._host.daemon)
        if info.local_node_state == "inactive":
            return ""
        if self._client is None and info.control_available and (info.nodes == 1 or not self._args.new_swarm):
            return info.node_id
        if any(member.id == info.node_id for member in self._nodes):
            return info.node_id
        state = "" if info.local_node_state == "active" else f" ({info.local_node_state}: {info.error})"
        raise Conflict(
            f"{self._host.name} is in another swarm, or was removed from this one while it was down{state}. "
            f"To take it out, run this there: {DOCKER} swarm leave --force"
        )

    def warnings(self) -> Iterator[str]:
        yield dockercli.describe_other_engine(self._host, self.facts)
        if self._skew_s > CLOCK_S:
            yield f"the clock of {self._host.name} differs from this one by {self._skew_s:.0f} s"
        if not self.facts.firewall and not self._encrypts and ip_address(self._address).is_global:
            yield (
                f"{self._address} is public, and neither ufw nor firewalld is on. Overlay traffic is not "
                "authenticated: run shoal wireguard on, or allow UDP port 4789 only between the nodes"
            )
        advertised = _fetch_swarm_info(self._host.daemon).node_addr if self._promotes else self._args.advertise_addr
        if advertised and facts.lacks_address(self.facts, advertised):
            yield (
                f"{self._host.name} does not have its advertised address {advertised}. Unless that is forwarded to "
                "it, as a cloud's public address is, the node cannot be a manager"
            )
        ports = [*WEB_PORTS, *self._swarm_ports()] if self._client is None else WEB_PORTS
        if refusal := self._describe_blocked_ports(ports):
            yield f"{self._host.name}: {refusal}"

    def _swarm_ports(self) -> list[str]:
        """Those without which this node cannot work."""
        ports = [f"{self._tunnel_port if self._encrypts else swarm.data_port(self._client)}/udp"]
        return [*ports, "2377/tcp"] if self.role == "manager" else ports

    def _describe_blocked_ports(self, ports: Sequence[str]) -> str:
        """Empty unless the host's own iptables rules refuse some of these ports. Shoal does not know how the host
        saves its rules, so it leaves them to the user."""
        closed = facts.refused_ports(self.facts, ports)
        commands = [accept_command(port) for port in closed]
        # Rules that name only ports apply in the tunnel too.
        in_tunnel = [f"{swarm.data_port(self._client)}/udp"] if self._encrypts and not self._node_id else []
        if not closed and facts.refused_ports(self.facts, in_tunnel, in_tunnel=True):
            closed = [f"the packets on {LINK}"]
        if not closed:
            return ""
        if self._encrypts:
            commands.append(f"iptables -I INPUT -i {LINK} -j ACCEPT")
        advice = "Run this there, and save the rules, for example with netfilter-persistent save:"
        return "\n  ".join([f"its iptables rules refuse {', '.join(closed)}. {advice}", *commands])

    def steps(self) -> Iterator[Step]:
        host, host_facts = self._host, self.facts
        if host_facts.has_swarm_port and not self._node_id:
            raise Conflict(f"{host.name} already uses port 2377. If dockerd is in a swarm there, make it leave first")
        if self._client is None:
            contexts.check(self._args.name, host.url)
            self._encrypts &= (
                not self._node_id or _fetch_swarm_info(host.daemon).nodes == 1
            )  # an existing swarm stays as it is
        if self._encrypts and not host_facts.has_wireguard:
            advice = "Pass --no-wireguard" if self._client is None else "This swarm needs it"
            raise NotSupported(f"cannot add {host.name}: its kernel {host_facts.kernel} has no WireGuard. {advice}")
        if self._encrypts and ":" in self._address and not self._node_id:
            advice = "Pass an IPv4 address with --advertise-addr"
            if self._client is None:
                advice += ", or --no-wireguard"
            raise NotSupported(f"cannot add {host.name}: WireGuard needs IPv4, not {self._address}. {advice}")
        if self._encrypts and not self._node_id:
            subnet = self._wireguard.subnet or self._change.subnet or SUBNET
            checks_routes = self._wireguard.checks_routes or not self._wireguard.subnet
            tunnel.check_subnet(subnet, host.name, host.ssh_client, host_facts, checks_routes=checks_routes)
        # A swarm of one needs none of these ports yet, and gets a warning instead.
        if (
            self._client is not None
            and not self._node_id
            and (refusal := self._describe_blocked_ports(self._swarm_ports()))
        ):
            raise Conflict(f"cannot add {host.name}, and nothing was changed: {refusal}")
        if self._promotes and (refusal := self._describe_blocked_ports(["2377/tcp"])):
            raise Conflict(f"cannot promote {host.name}, and nothing was changed: {refusal}")
        yield from self._installation_steps()
        if host_facts.firewall:
            public = f"80, 443 and {self._tunnel_port}/udp"
            yield f"open ports {public} in {host_facts.firewall}, and the swarm's ports for the other nodes", self._open
        if host_facts.firewall and self.role == "manager" and self._has_certificates():
            yield (
                f"open port {ACCESS_PORT} in {host_facts.firewall}, for the clients of shoal access",
                self._open_access,
            )
        if guarded := swarm.with_firewalls(self._others):
            text = f"open the swarm's ports for {self._address} on {', '.join(map(name_of, guarded))}"
            yield text, lambda: swarm.change_firewalls(guarded, self._address, swarm.data_port(self._client))
        # Nodes probe only the paths that tasks use, so no later step would notice a closed port.
        if self._others and not self._node_id and self._wireguard.state == "off":
            port = swarm.data_port(self._client)
            text = f"try UDP port {port} between it and another node"
            yield text, lambda: vxlan.check(host, self._others, port)
        if not self._node_id:
            action = "create a new swarm" if self._client is None else f"join the swarm as a {self.role}"
            yield f"{action}, with the address {self._address}", self._enter_swarm
        elif self._promotes:
            yield "promote it to a manager", self._promote
        yield (
            f"record {host.name} in the node's label {SSH}, and wait until the node is ready",
            self._record_role_and_labels,
        )
        if self._encrypts:
            yield "turn on WireGuard" if self._client is None else "wait for its WireGuard link", self._ensure_wireguard
        is_waiting = self._node is not None and _awaits_activation(self._node)
        if is_waiting or (self._encrypts and self._client is not None and not self._node_id):
            yield "let it take tasks", self._activate
        if self._client is None:
            text = f"make the docker context {self._args.name} for it your current one"
            yield text, lambda: contexts.use(self._args.name, host.url)
        yield "try ports 80 and 443 from here", self._try_web_ports
        yield "run shoal doctor", self._run_doctor

    def _installation_steps(self) -> Iterator[Step]:
        host, host_facts, file = self._host, self.facts, self._args.package
        if not host_facts.has_socket and not host_facts.package:
            if reasons := list(facts.find_obstacles(host_facts)):
                raise InvalidArgument(f"cannot add {host.name}, and nothing was changed: {'; '.join(reasons)}")
            package = packages.describe(file, host.name, host_facts.architecture)
            yield f"install {package}, and HAProxy, busybox-static, rsync, bubblewrap, restic and wg", self._install
        elif not host_facts.has_socket:
            yield "start shoald", self._start
        yield from dockercli.list_steps(host, host_facts)

    @property
    def _manager(self) -> Client:
        return self._client or self._host.daemon

    def _install(self) -> None:
        self._offer = packages.Offer(self._host, self._args.package)
        builder = Manager("", self._host.name) if self.role == "manager" else None
        self._offer.install(managers_among(self._nodes), builder=builder)
        self._start()

    def _start(self) -> None:
        """The host may have kept the data of an earlier swarm."""
        self._host.run("systemctl enable --now shoald.socket shoald.service", what="start shoald")
        self._node_id = self._fetch_node_id()

    def _open(self) -> None:
        peers, port = map(address_of, self._others), swarm.data_port(self._client)
        script = firewall.build_script(self.facts.firewall, peers, port, wireguard_port=self._tunnel_port)
        self._host.run(script, self._address, what="change the firewall")

    def _has_certificates(self) -> bool:
        return self._client is not None and bool(self._client.get("/swarm/access", list[ClientView]))

    def _open_access(self) -> None:
        script = firewall.build_port_script(self.facts.firewall, ACCESS_PORT)
        self._host.run(script, self._address, what="change the firewall")

    def _enter_swarm(self) -> None:
        """The token travels in the request's body."""
        body: dict[str, object] = {
            "AdvertiseAddr": self._address,
            "ListenAddr": "[::]" if ":" in self._address else "0.0.0.0",
        }
        if not self._node_id and self._client is None:
            self._host.daemon.request("POST", "/swarm/init", body | {"DefaultAddrPool": self._pools})
        elif not self._node_id:
            tokens = self._manager.get("/swarm", SwarmView).join_tokens
            statuses = (member.manager_status for member in self._nodes if is_healthy(member))
            body["RemoteAddrs"] = [status.addr for status in statuses if isinstance(status, ManagerStatusView)]
            body["JoinToken"] = tokens.manager if self.role == "manager" else tokens.worker
            if self._encrypts:  # a task would be cut off on a node whose tunnel does not work
                body["Availability"] = "pause"
                self._joined_paused = True
            try:
                self._host.daemon.request("POST", "/swarm/join", body)
            except ShoalError as error:
                hint = (
                    "Check that the firewalls of the hosts and of your provider allow TCP port 2377 between the nodes"
                )
                if self.role == "manager":
                    hint += f". If the managers cannot reach {self._address}, pass --advertise-addr"
                raise Unavailable(f"{self._host.name} failed to join: {error.message}. {hint}") from None
        self._node_id = _fetch_swarm_info(self._host.daemon).node_id
        if self._offer is not None:
            self._offer.keep_build(Manager(self._node_id, self._host.name))

    def _promote(self) -> None:
        promotion.promote(self._manager, self._node_id, self._host, self._args.timeout)

    def _record_role_and_labels(self) -> None:
        def list_missing() -> list[str]:
            node = self._manager.get(f"/nodes/{self._node_id}", NodeView)
            if node.spec["Role"] != self.role:
                swarm.update(self._manager, self._node_id, Role=self.role)
            return [] if is_healthy(node) and node.spec["Role"] == self.role else [f"node {name_of(node)}"]

        labels = {SSH: self._host.name, FIREWALL: self.facts.firewall}
        if self._joined_paused:  # for the next command, if this one is interrupted
            labels[RESTORE] = "active"
        swarm.update(self._manager, self._node_id, labels)
        swarm.wait(list_missing, self._args.timeout)
        self._open_for_new_nodes()
        node = self._manager.get(f"/nodes/{self._node_id}", NodeView)
        # An earlier run may have ended between the join and this label. But so may a user have paused the node.
        if node.spec["Availability"] == "pause" and RESTORE not in labels_of(node):
            command = f"docker node update --availability active {name_of(node)}"
            output.warn(f"{name_of(node)} is paused, so it gets no tasks. To end that, run {command}")
        for other in self._others:
            if other.id != self._node_id and address_of(other) == self._address and not is_healthy(other):
                output.warn(f"an earlier node had this address. Remove it: shoal node remove {other.id}")
        if self.role == "manager" and sum(map(is_manager, self._manager.get("/nodes", list[NodeView]))) == 2:
            output.warn("a swarm with two managers needs both. Add a third one")
        is_known = self._node is not None and not self._promotes and labels_of(self._node).get(SSH) == self._host.name
        if self._client is not None and self.role == "manager" and not is_known:
            contexts.follow_managers(self._client, self._args, f"lack {name_of(node)} at {self._host.hostname}")

    def _open_for_new_nodes(self) -> None:
        """Another command may have added a host since this one made its plan. Each of them looks only after its own
        node is ready and has its labels, so the later one finds the other, and changes both firewalls."""
        known = {self._node_id, *(member.id for member in self._others)}
        nodes = self._manager.get("/nodes", list[NodeView])
        new = [member for member in nodes if member.id not in known and address_of(member)]
        self._others += new
        if new and self.facts.firewall:
            self._open()
        swarm.change_firewalls(swarm.with_firewalls(new), self._address, swarm.data_port(self._client))

    def _ensure_wireguard(self) -> None:
        if self._client is not None:
            find_fault = tunnel.find_fault if self._joined_paused else tunnel.find_lasting_fault
            if fault := find_fault(self._client, self._node_id, self._args.timeout):
                raise self._without_tunnel(fault)
        else:
            wireguard.apply_change(self._manager, self._change)

    def _without_tunnel(self, reason: str) -> ShoalError:
        """Undoes this command's join, unless the cause may be a node that had failed before."""
        name = self.facts.hostname
        if not self._joined_paused or any(node.error for node in self._wireguard.nodes):
            return Conflict(
                f"{name} has joined, but WireGuard does not work there: {reason}. Repair that, and repeat this command"
            )
        node = self._manager.get(f"/nodes/{self._node_id}", NodeView)
        shares_address = self._address in map(address_of, self._others)
        guarded = [] if shares_address else swarm.with_firewalls(self._others)
        undo_join(self._manager, node, self._host, guarded, self._args.timeout)
        return Conflict(f"WireGuard does not work on {name}, so it has left the swarm again: {reason}")

    def _activate(self) -> None:
        if _awaits_activation(self._manager.get(f"/nodes/{self._node_id}", NodeView)):
            swarm.update(self._manager, self._node_id, {RESTORE: ""}, Availability="active")

    def _try_web_ports(self) -> None:
        """No fault: a node behind a load balancer or a jump host cannot be reached from here."""
        for port in firewall.WEB_PORTS:
            output.print_line(f"  port {port} of {self._host.hostname}: {_port_state(self._host.hostname, port)}")

    def _has_other_joined(self) -> bool:
        planned = {self._node_id, *(member.id for member in self._nodes)}
        return any(member.id not in planned for member in self._manager.get("/nodes", list[NodeView]))

    def _run_doctor(self) -> None:
        done, poll = self._host.attempt_script(_DOCTOR), Poll(JOINING_S, CONNECT_S)
        # A host that another command is adding looks like a fault until that command has connected it.
        while done.returncode and not poll.expired and self._has_other_joined():
            poll.pause()
            done = self._host.attempt_script(_DOCTOR)
        for line in summarize_doctor((done.stdout or done.stderr).decode(errors="replace")):
            output.print_message(f"  {line}")
        if done.returncode:
            raise Conflict(
                f"{self.facts.hostname} is in the swarm, and need not be added again. But shoal doctor has found a "
                "fault, which may concern another node: see the lines above"
            )
