"""Gives the product's code virtual time, threads that take turns with the loop, and gRPC on the simulated network.

The whole system uses this, and so do the unit tests with the marker `virtual_time`.
"""

import time
from functools import partial
from types import SimpleNamespace

import grpc

import ca.client
import daemon.swarm.node
from api.errors import Unavailable
from api.rpc import wakeups
from base import offload
from base.clock import NS
from tests.simulation.system import rpc
from tests.simulation.system.loop import EPOCH_S, Thread, current_process
from worker.engine.files import pathcalls


def install(network, patch):
    """`patch`: `setattr`, or a function like it whose changes are undone later."""
    _time(network.loop, patch)
    _threads(network.loop, patch)
    _grpc(network, patch)


def _time(loop, patch):
    def time_ns():
        return (EPOCH_S + current_process().computer.clock_error_s) * NS + round(loop.time() * 1e6 + 0.5) * 1000

    def sleep(seconds):
        done = loop.create_future()
        loop.call_later(seconds, done.set_result, None)
        Thread.wait(done)

    patch(time, "time_ns", time_ns)
    patch(time, "time", lambda: time_ns() / NS)
    patch(time, "sleep", sleep)
    patch(time, "monotonic", loop.time)
    patch(time, "perf_counter", loop.time)
    patch(time, "clock_gettime", lambda clock: loop.time())


def _threads(loop, patch):
    async def run_in_pool(pool, function, *args, **kwargs):
        # Calls of one pool keep their order, also if the disk has become faster meanwhile.
        due[pool] = max(due.get(pool, 0.0), loop.time() + current_process().computer.disk_s)
        return await loop.run_blocking(partial(function, *args, **kwargs), due[pool])

    async def run_on_path(path, function, **options):
        return await loop.run_blocking(function)

    due = {}
    patch(offload.Pool, "run", run_in_pool)
    patch(pathcalls, "run", run_on_path)
    patch(pathcalls, "run_long", run_on_path)


def _grpc(network, patch):
    credentials = {}

    def handshake(address):
        host = network.nodes[address.partition(":")[0]]
        if not (host.daemon_runs and network.passes(current_process().computer, host) and address in credentials):
            raise Unavailable(f"{address} is unreachable")
        return credentials[address]

    def server_configuration(pairs, root_certificates):
        return SimpleNamespace(chain_pem=pairs[0][1], authorities_pem=root_certificates)

    patch(wakeups, "prepare", lambda: None)
    patch(grpc, "ssl_channel_credentials", lambda root_pem, key_pem, chain_pem: chain_pem)
    patch(grpc, "ssl_server_certificate_configuration", server_configuration)
    patch(grpc, "dynamic_ssl_server_credentials", rpc.Credentials)
    patch(grpc.aio, "secure_channel", lambda address, chain_pem, options: rpc.Channel(network, address, chain_pem))
    patch(grpc.aio, "server", lambda options: rpc.Server(network, credentials))
    patch(ca.client, "fetch_root", lambda address, digest: rpc.root_of(handshake(address), digest))
    patch(ca.client, "_accepts", lambda address, leaf, root_pem: rpc.accepts(handshake(address), leaf))
    patch(rpc.SimulatedPeerChannel, "network", network)
    patch(daemon.swarm.node, "PeerChannel", rpc.SimulatedPeerChannel)
