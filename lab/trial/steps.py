"""The trial's steps. Those of the first guide are read from it, so the trial shows whether the guide works."""

import re
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from api.errors import Upstream
from lab.guide import FIRST_GUIDE, adapt_commands
from lab.trial import hosts
from lab.trial.hosts import System
from lab.trial.runner import Step
from lab.trial.shell import Shell
from lab.trial.visitor import SITE_HOST, Visit, request_page

HOST_COUNT = 3
STACK = "shoal-trial"
SERVE_S = 60
"""How long a host may take to serve the site, once a command has succeeded."""
_ADD = 'shoal node add --yes --timeout "$TIMEOUT" ${PACKAGE:+--package "$PACKAGE"}'
# The user's text reaches the commands only through variables.
STAND_INS = {
    "shoal node add root@m1.example.com": f'{_ADD} --new-swarm "$HOST1"',
    "shoal node add root@m2.example.com": f'{_ADD} "$HOST2"',
    "shoal node add root@m3.example.com": f'{_ADD} "$HOST3"',
    "mkdir shop && cd shop\n": "",
    "shoal env import\nshoal deploy": "shoal env import\nshoal deploy --yes",
    "--replace": "--replace --yes",
    "shop_db": f"{STACK}_db",
    "http://m1.example.com:8080": '--noproxy "*" --max-time 20 "http://$WEB1:8080"',
    "shoal http set --acme-directory https://acme-v02.api.letsencrypt.org/directory --accept-terms\n": "",
    'shoal.http.port: "80"': 'shoal.http.port: "80"\n        shoal.http.tls: internal',
    "SITE_HOST=shop.example.com": f"SITE_HOST={SITE_HOST}",
    "curl -fsS --retry 9 --retry-all-errors https://shop.example.com": 'shoal http ca >"$TRIAL/ca.pem"',
    "AWS_ACCESS_KEY_ID=YOUR-KEY-ID": "SSH_KNOWN_HOSTS=$KNOWN_HOST",
    "AWS_SECRET_ACCESS_KEY=YOUR-SECRET-KEY": '$(cat "$TRIAL/sftp")',
    "s3:s3.example.com/my-bucket": '"$REPOSITORY" --yes',
    "~/": '"$TRIAL"/',
}
_BROKEN_STATUS = 42
_BROKEN_DOCKERFILE = f'FROM busybox\nCMD ["sh", "-c", "exit {_BROKEN_STATUS}"]\n'


class Trial:
    def __init__(self, shell: Shell, systems: Sequence[System], package: Path | None, timeout_s: int) -> None:
        self._shell, self._systems = shell, systems
        self._guide = adapt_commands(FIRST_GUIDE, STAND_INS)
        first = systems[0].web_address
        shell.environment |= {f"HOST{number}": system.destination for number, system in enumerate(systems, 1)}
        shell.environment |= {
            "WEB1": f"[{first}]" if ":" in first else first,
            "PACKAGE": str(package or ""),
            "TIMEOUT": str(timeout_s),
            "COMPOSE_PROJECT_NAME": STACK,
        }

    def check_hosts(self) -> None:
        """Raises ShoalError for a host that `shoal node add` would refuse. Changes nothing."""
        for number in range(1, HOST_COUNT + 1):
            self._shell.run(f'{_ADD} --dry-run --new-swarm "$HOST{number}"', is_quiet=True)

    def steps(self) -> list[Step]:
        block, follow = self._find_block, self._follow
        port = Visit([self._systems[0].web_address], 8080, ("version 1", "version 2"))
        site = self._visit_site(self._systems)
        add_second, _, add_third = block("$HOST2").partition("\n")
        steps = [
            Step("record each host's packages and ufw rules", self._record_hosts),
            Step("install Shoal on host1, and create a swarm", partial(follow, block("$HOST1"))),
            *self._open_port_steps(),
            Step("deploy a site on the public port 8080", partial(follow, block("cat >Dockerfile"), "version 1")),
            Step("update it, and go back", partial(follow, block("shoal rollback"), "version 2", "version 1"), port),
            Step("install Shoal on host2, as a manager", partial(follow, add_second), port),
            Step("install Shoal on host3, as a manager", partial(follow, add_third), port),
            Step("serve the site over HTTPS on every host", partial(self._add_https, block("shoal env import"))),
            Step(
                f"store backups on host1, as the new user {hosts.BACKUP_USER}",
                partial(self._add_repository, block("shoal site set")),
                site,
            ),
            Step("deploy a broken version, which must be rolled back", self._deploy_broken, site),
        ]
        for number, system in enumerate(self._systems, 1):
            others = self._visit_site([other for other in self._systems if other is not system])
            steps.append(Step(f"reboot host{number}", partial(self._reboot, system), others))
        return [
            *steps,
            # The repository was down with host1, so the last automatic backup may have failed.
            Step("back up the swarm's state", partial(follow, "shoal site backup"), site),
            Step("back up, delete and restore data", partial(follow, block("volume restore"), "first order"), site),
            Step("run shoal status, and shoal doctor on each host", partial(self._check, block("shoal status")), site),
        ]

    def _open_port_steps(self) -> list[Step]:
        first = self._systems[0]
        if not first.firewall:
            return []
        return [Step(f"open port 8080 in {first.firewall} on host1", partial(hosts.open_port, first, "8080/tcp"))]

    def list_private_texts(self) -> list[str]:
        """The passwords and keys that the trial has made, line by line, and the user's home directory."""
        texts = [str(Path.home()).rstrip("/")]
        for name in ("backup.env", "site.key", "sftp"):
            if (path := self._shell.directory / name).exists():
                texts += re.findall(r"[\w+/-]{16,}", path.read_text(errors="replace"))
        return texts

    def _find_block(self, text: str) -> str:
        (block,) = (block for block in self._guide if text in block)
        return block

    def _follow(self, commands: str, *expected_lines: str) -> None:
        printed = [line for line in self._shell.run(commands).splitlines() if line in expected_lines]
        if printed != list(expected_lines):
            raise Upstream(f"the commands succeeded, but printed {printed} in place of {list(expected_lines)}")

    def _visit_site(self, systems: Sequence[System]) -> Visit:
        return Visit([system.web_address for system in systems], 443, ["version 2"], self._shell.directory / "ca.pem")

    def _await_site(self) -> None:
        visit = self._visit_site(self._systems)
        deadline = time.monotonic() + SERVE_S
        for address in visit.addresses:
            while error := request_page(visit, address):
                if time.monotonic() > deadline:
                    raise Upstream(f"{address} does not serve the site on port 443 after {SERVE_S} s: {error}")
                time.sleep(1)

    def _record_hosts(self) -> None:
        for system in self._systems:
            hosts.record_state(system.destination)

    def _add_https(self, commands: str) -> None:
        self._follow(commands)
        self._await_site()

    def _add_repository(self, commands: str) -> None:
        self._shell.run(f"""ssh-keygen -q -t ed25519 -N '' -C {STACK} -f "$TRIAL/sftp" """)
        public_key = (self._shell.directory / "sftp.pub").read_text().strip()
        repository, known_host = hosts.serve_backups(self._systems[0].destination, public_key)
        self._shell.environment |= {"REPOSITORY": repository, "KNOWN_HOST": known_host}
        self._follow(commands)

    def _deploy_broken(self) -> None:
        read_image = f"docker service inspect -f '{{{{.Spec.TaskTemplate.ContainerSpec.Image}}}}' {STACK}_web"
        image = self._shell.run(read_image, is_quiet=True)
        dockerfile = self._shell.directory / "project/Dockerfile"
        working = dockerfile.read_text()
        dockerfile.write_text(_BROKEN_DOCKERFILE)
        printed = self._shell.run("shoal deploy", status=1)
        dockerfile.write_text(working)
        # A failed build or a lost connection has the same exit status.
        tasks = self._shell.run(f"docker service ps --no-trunc {STACK}_web", is_quiet=True)
        if f"exit ({_BROKEN_STATUS})" not in tasks:
            raise Upstream(f"{printed}the deployment failed before the broken version ran")
        if self._shell.run(read_image, is_quiet=True) != image:
            raise Upstream(f"{printed}the service has not returned to its earlier image")

    def _reboot(self, system: System) -> None:
        node_id = hosts.fetch_swarm_info(system.destination).node_id
        self._shell.environment["NODE"] = node_id
        self._follow("""shoal exec db -- sh -c 'echo "$0" >/data/rebooted' "$NODE" """)
        self._follow('shoal node reboot --yes --timeout "$TIMEOUT" "$NODE"')
        self._await_site()
        self._follow("shoal exec db -- cat /data/rebooted", node_id)

    def _check(self, commands: str) -> None:
        self._follow(commands)
        for system in self._systems:
            hosts.run_doctor(system.destination)
