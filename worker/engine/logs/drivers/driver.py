"""A remote log driver joined from its parts: receiver, format, and delays between tries."""

import errno
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Protocol

import msgspec

from worker.engine.logs.drivers import connections, options
from worker.engine.logs.drivers.formats import Fluentd, Gelf, Journald, Syslog, chunk_name
from worker.engine.logs.drivers.info import ContainerInfo, render_tag
from worker.engine.logs.drivers.splunk import Collector, Splunk
from worker.engine.logs.drivers.tlsfiles import load_tls
from worker.engine.logs.entries import LogLine

RETRY_S = 1.0


class Format(Protocol):
    def messages(self, line: LogLine) -> list[bytes]: ...


class Driver:
    """A container's remote driver. `config` has been checked (`options.log_config`).

    Raises InvalidArgument for a malformed tag, and for options that dockerd looks at only now.
    """

    def __init__(self, kind: str, config: Mapping[str, str], about: ContainerInfo) -> None:
        about = msgspec.structs.replace(about, tag=render_tag(config.get("tag", ""), about))
        self._kind = kind
        self._config = config
        self._about = about
        self._acknowledged = False
        self.retry_s = RETRY_S
        """Between two tries to reach the receiver."""
        self.may_wait = False
        """A container may start although the receiver can't be reached yet."""
        self._transport, self._host, self._port = "", "", 0
        self._format: Format
        if kind == "syslog":
            self._transport, self._host, self._port = options.syslog_address(config)
            self._format = Syslog(config, about)
        elif kind == "gelf":
            self._transport, self._host, self._port = options.gelf_address(config)
            self.retry_s = max(float(config.get("gelf-tcp-reconnect-delay", "1")), RETRY_S)
            self._format = Gelf(config, about, udp=self._transport == "udp")
        elif kind == "fluentd":
            self._transport, self._host, self._port = options.fluentd_address(config)
            self._acknowledged = options.bool_option(config, "fluentd-request-ack")
            self.may_wait = any(options.bool_option(config, f"fluentd-async{end}") for end in ("", "-connect"))
            self.retry_s = max(options.duration_option(config, "fluentd-retry-wait", RETRY_S), 0.1)
            self._format = Fluentd(config, about)
        elif kind == "splunk":
            self._collector = Collector(config)
            self.may_wait = not self._collector.checked
            self._format = Splunk(config, about)
        else:
            self._format = Journald(about)

    async def check(self) -> None:
        """Before a container's start. Raises as `connect`."""
        if not self.may_wait:
            (await self.connect()).close()

    async def connect(self) -> connections.Link:
        """Raises OSError with dockerd's words when the receiver can't be reached."""
        if self._kind == "journald":
            return await connections.connect_journal()
        if self._kind == "splunk":
            if self._collector.checked:
                await self._collector.check()
            return self._collector
        try:
            secret = self._transport == "tcp+tls"
            tls = (
                await load_tls(options.syslog_tls_files(self._config), partial(options.syslog_tls, self._config))
                if secret
                else None
            )
            return await connections.connect(self._transport, self._host, self._port, tls)
        except ValueError as error:
            raise OSError(errno.EINVAL, str(error)) from None
        except OSError as error:
            if self._kind != "gelf":
                raise
            words = f"gelf: cannot connect to GELF endpoint: {self._host}:{self._port} {error.strerror}"
            raise OSError(error.errno, words) from error

    def encode(self, lines: Sequence[LogLine]) -> tuple[list[bytes], list[bytes]]:
        """The messages for some lines, and the expected acknowledgements."""
        messages = [message for line in lines for message in self._format.messages(line)]
        if not self._acknowledged:
            return messages, []
        return messages, [chunk_name(self._about.id, line.time_ns).encode() for line in lines]
