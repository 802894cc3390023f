"""Writes the files hosts, hostname and resolv.conf of a sandbox. They are written in place, because they are
bind-mounted into containers.

A file beside resolv.conf stores a digest of the last written version. A different digest shows that the user has
changed resolv.conf.
"""

import hashlib
import os
from collections.abc import Iterable, Sequence
from pathlib import Path

from base import smallfiles
from worker.engine.networks.config import NetworkConfig
from worker.engine.networks.dns import etcfiles
from worker.engine.networks.dns.table import NameTable
from worker.engine.networks.model import (
    CONTAINER,
    GATEWAY_NETWORK,
    HOST,
    INGRESS_SANDBOX,
    EndpointRecord,
    SandboxRecord,
)
from worker.engine.networks.sanitize import to_one_line

_CHARACTERS_MAX = 16 << 20
_DIGEST = "resolv.conf.hash"


def write_files(record: SandboxRecord, config: NetworkConfig, names: NameTable) -> None:
    """Write all three files. A container that shares another container's files has none. Raises OSError."""
    if record.files_of:
        return
    directory = Path(record.directory)
    directory.mkdir(parents=True, exist_ok=True)
    write_hosts(record, config, names)
    smallfiles.write(f"{directory}/hostname", to_one_line(record.hostname) + "\n")
    _write_resolver(record, resolver_text(record, config))


def _write_resolver(record: SandboxRecord, text: str) -> None:
    smallfiles.write(f"{record.directory}/resolv.conf", text)
    smallfiles.write(f"{record.directory}/{_DIGEST}", _digest(text))


def follow_resolver(record: SandboxRecord, config: NetworkConfig) -> bool:
    """Update the resolv.conf of a running container, unless the user has changed the file. Returns whether the file was
    written. Raises OSError."""
    directory = Path(record.directory)
    written = _read_untrusted_file(directory / _DIGEST)
    present, wanted = _read_untrusted_file(directory / "resolv.conf"), resolver_text(record, config)
    if record.files_of or present == wanted or written != _digest(present):
        return False
    _write_resolver(record, wanted)
    return True


def follow_leaving(
    record: SandboxRecord, left: Iterable[EndpointRecord], config: NetworkConfig, names: NameTable
) -> None:
    """Update the files of a running container after some of its endpoints were removed. A hosts file without an address
    of these endpoints stays as it is. Raises OSError."""
    gone = {address for endpoint in left for address in endpoint.addresses}
    lines = map(str.split, _read_untrusted_file(Path(record.directory) / "hosts").splitlines())
    if any(gone.intersection(words[:1]) for words in lines):
        write_hosts(record, config, names)
    follow_resolver(record, config)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="surrogateescape")).hexdigest()


def write_hosts(record: SandboxRecord, config: NetworkConfig, names: NameTable) -> None:
    """Addresses change with connect and disconnect."""
    if record.files_of:
        return
    first = record.way_out
    gateways = config.host_gateway_ips or (first.host or first.gateway if first else "127.0.0.1",)
    extra = [entry for text in record.extra_hosts for entry in etcfiles.parse_extra_host(text, gateways)]
    if record.mode in (HOST, CONTAINER):
        text = _read_untrusted_file(config.hosts) or etcfiles.hosts_text(())
        text += "" if text.endswith("\n") else "\n"
        text += "".join(f"{address}\t{to_one_line(name)}\n" for address, name in extra)
    else:
        own = etcfiles.own_names(record.hostname, record.domainname)
        text = etcfiles.hosts_text(
            [
                *extra,
                *names.linked_hosts(record.endpoints),
                *(
                    (address, own)
                    for endpoint in reachable_endpoints(record.endpoints)
                    for address in endpoint.addresses
                ),
            ],
            without_ipv6=record.without_ipv6,
        )
    smallfiles.write(f"{record.directory}/hosts", text)


def reachable_endpoints(endpoints: Sequence[EndpointRecord]) -> Sequence[EndpointRecord]:
    """Where other containers find this one. Programs tell their peers the address of their own host name, so the
    ingress network and the way out count only if there is nothing else."""
    meant = [endpoint for endpoint in endpoints if endpoint.network_name != GATEWAY_NETWORK]
    return [endpoint for endpoint in meant if not endpoint.ingress] or meant or endpoints


def resolver_text(record: SandboxRecord, config: NetworkConfig) -> str:
    """The content of resolv.conf: a copy of the host's file in host mode without options, and otherwise servers that
    the container can reach."""
    host_text = _read_untrusted_file(config.resolv_conf)
    dns, search = record.dns or config.dns, record.dns_search or config.dns_search
    options = record.dns_options or config.dns_options
    shared = record.mode in (HOST, CONTAINER)
    if shared and not (dns or search or options):
        return host_text
    host = etcfiles.parse_resolv_conf(host_text)
    if shared:  # the host's loopback is the container's, too
        return etcfiles.Resolver(
            dns or host.servers, etcfiles.search_domains(search, host), options or host.options
        ).text()
    if not record.embedded_dns:
        host = _bypass_systemd_resolved(host, config)
    return etcfiles.container_resolver(
        host, dns=dns, search=search, options=options, embedded=record.embedded_dns, ipv6=_has_ipv6(record)
    ).text()


def _bypass_systemd_resolved(host: etcfiles.Resolver, config: NetworkConfig) -> etcfiles.Resolver:
    """The upstream servers of systemd-resolved if the host asks systemd-resolved; otherwise `host` itself."""
    if etcfiles.asks_resolved(host) and config.resolved_conf.exists():
        return etcfiles.parse_resolv_conf(_read_untrusted_file(config.resolved_conf))
    return host


def _has_ipv6(record: SandboxRecord) -> bool:
    return record.way_out6 is not None


def has_host_only_servers(record: SandboxRecord, config: NetworkConfig) -> bool:
    """Whether a container can reach other networks, but none of its name servers. Such servers are on the host's
    loopback or on a link of the host, or have only IPv6 addresses. Then the embedded DNS has to forward the container's
    questions."""
    if not record.owned or record.container_id == INGRESS_SANDBOX or record.way_out is None:
        return False
    if requested := record.dns or config.dns:
        return all("%" in server for server in requested)
    host = etcfiles.parse_resolv_conf(_read_untrusted_file(config.resolv_conf))
    return bool(host.servers) and not etcfiles.reachable_servers(
        _bypass_systemd_resolved(host, config).servers, ipv6=_has_ipv6(record)
    )


def host_servers(config: NetworkConfig) -> tuple[str, str]:
    """The host's resolver files, to notice changes."""
    return _read_untrusted_file(config.resolv_conf), _read_untrusted_file(config.resolved_conf)


def upstreams_of(record: SandboxRecord, config: NetworkConfig) -> tuple[str, ...]:
    """Servers to which the embedded DNS forwards this container's questions. It asks from the host's namespace, so
    servers on the host's loopback work too."""
    host = etcfiles.parse_resolv_conf(_read_untrusted_file(config.resolv_conf))
    return record.dns or config.dns or host.servers or etcfiles.FALLBACK_SERVERS


def _read_untrusted_file(path: Path) -> str:
    """A container can make its files huge, or hold a lease on them."""
    try:
        with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), errors="replace") as file:
            return file.read(_CHARACTERS_MAX)
    except OSError:
        return ""
