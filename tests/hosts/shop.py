"""The owner of examples/shop, who runs it on one virtual machine. The clients run outside, without emulation."""

import contextlib
import dataclasses
import re
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from lab import image as lab_image
from lab.paths import ROOT, VENV_BIN
from tests.hosts.vm import VirtualMachine
from tests.site import baseimages
from tests.site.images import read_image
from tests.support.laptop import Laptop
from tests.support.volumes import CREDENTIALS

HOST = "shop.example.com"
REPOSITORY = "/srv/backups"
DEADLINE_S = 1500
OVERRIDE = """
services:
  web: &served
    healthcheck: {interval: 30s, start_period: 20m, start_interval: 15s}
    environment: {GUNICORN_CMD_ARGS: --bind 0.0.0.0:8000 --threads 8 --keep-alive 0 --timeout 0}
    deploy:
      labels: {shoal.http.tls: internal}
  uploads:
    <<: *served
    deploy:
      labels: {shoal.http.tls: internal, shoal.volumes.max-freeze: 5m}
  db:
    healthcheck: {interval: 30s, start_interval: 15s}
    deploy:
      labels:
        shoal.volumes.standby: !reset null
        shoal.volumes.max-freeze: 5m
"""
"""The README's changes for a single host without a public name, and longer times for the emulated CPU."""


class Shop:
    def __init__(self, vm: VirtualMachine, laptop: Laptop) -> None:
        self._vm = vm
        self._laptop = laptop
        self.acknowledged: list[int] = []
        """The IDs of the orders that the shop has accepted."""
        home = laptop.directory
        shutil.copytree(ROOT / "examples/shop", home / "project")
        (home / "project/compose.override.yaml").write_text(OVERRIDE)
        (home / "bin/shoal").symlink_to(VENV_BIN / "shoal")
        (home / "backup.env").write_text(CREDENTIALS)
        (home / ".curlrc").write_text(f"cacert {home}/ca.pem\nunix-socket {vm.https_socket}\nmax-time 120\n")
        laptop.environment["DOCKER_HOST"] = f"unix://{vm.api.path}"

    def run(self, script: str) -> str:
        """Runs commands in the project's directory, and returns their output."""
        started = time.monotonic()
        output = self._laptop.run("bash", "-ec", f"cd project\n{script}", timeout_s=DEADLINE_S)
        print(f"$ {script} # {time.monotonic() - started:.0f} s\n{output}")
        return output

    def prepare_swarm(self) -> None:
        for name, directory in baseimages.build_for("shop").items():
            image = read_image(directory)
            self._vm.run("docker load", stdin=lab_image.archive(dataclasses.replace(image, layer=image.packed), name))
        # While several tasks start, the emulated node misses the default heartbeat.
        self.run("docker swarm init --advertise-addr 127.0.0.1 --dispatcher-heartbeat 1m")
        self._vm.run(f"mkdir {REPOSITORY}")
        self.run(f"shoal site set --repository {REPOSITORY} --credentials ~/backup.env --key-file ~/site.key --yes")

    def deploy(self) -> None:
        self.run("openssl rand -hex 20 >db_password.txt; openssl rand -hex 20 >admin_password.txt")
        self.run(f"shoal deploy shop --timeout {DEADLINE_S}")
        self.run("shoal http ca >~/ca.pem")

    def request(self, path: str, *options: str) -> str:
        """Returns the response's body, or curl's error."""
        return self._laptop.run("sh", "-c", 'curl -sS "$@" || true', "-", *options, f"https://{HOST}{path}")

    def place_order(self) -> int | None:
        """Returns the order's ID, or None if the shop has not acknowledged it."""
        response = self.request("/orders", "-d", "product=1", "-o", "/dev/null", "-w", "%{http_code} %{redirect_url}")
        if (accepted := re.match(rf"303 https://{HOST}/orders/(\d+)", response)) is None:
            return None
        self.acknowledged.append(int(accepted[1]))
        return int(accepted[1])

    @contextlib.contextmanager
    def placing_orders(self, interval_s: float) -> Iterator[None]:
        ended = threading.Event()

        def place_orders() -> None:
            while not ended.wait(interval_s):
                self.place_order()

        thread = threading.Thread(target=place_orders)
        thread.start()
        try:
            yield
        finally:
            ended.set()
            thread.join()


@contextlib.contextmanager
def offline_laptop(directory: Path) -> Iterator[Laptop]:
    """Yields a laptop that reaches only Unix sockets."""
    command = ["unshare", "--net", "sh", "-c", "echo; read line"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        yield Laptop(directory, holder.pid)
