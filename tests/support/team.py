"""Clones of one git repository, each with its own user, on a swarm of one node."""

import subprocess

from tests.support.deploy import Project

GIT_USER = ("-c", "user.name=Test", "-c", "user.email=test@example.com", "-c", "init.defaultBranch=main")


class Clone(Project):
    """Its directory is named after the stack."""

    def __init__(self, api, directory, user, stack):
        (directory / user).mkdir()
        super().__init__(api, directory / user)
        self.api = api
        self.stack = stack
        self.directory = directory / user / stack
        self.environment |= {"LOGNAME": user, "PWD": str(self.directory)}

    def git(self, *words):
        command = ["git", *GIT_USER, *words]
        directory = self.directory if self.directory.exists() else self.directory.parent
        return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=True).stdout.strip()

    def commit(self, files, subject="Change files"):
        self.write(files)
        self.git("init", "-q")
        self.git("add", "--force", *files)
        self.git("commit", "-qm", subject)
        return self.git("rev-parse", "--short=12", "HEAD")

    def clone(self, user):
        other = Clone(self.api, self.directory.parent.parent, user, self.stack)
        other.git("clone", "-q", str(self.directory), self.stack)
        return other

    def env(self, *words, status=0):
        return self.command("env", *words, status=status)

    def containers(self, stack=None):
        """The ID of each service's running container, by the service's short name."""
        stack = stack or self.stack
        found = {}
        for task in self.api.ok("GET", "/tasks", filters=f'{{"label": ["com.docker.stack.namespace={stack}"]}}'):
            if task["Status"]["State"] == task["DesiredState"] == "running":
                name = self.api.ok("GET", f"/services/{task['ServiceID']}")["Spec"]["Name"]
                found[name.removeprefix(f"{stack}_")] = task["Status"]["ContainerStatus"]["ContainerID"]
        return found

    def variables(self, service, stack=None):
        """As the service's process has them."""
        entries = self.read(service, "/proc/1/environ", stack).decode().split("\0")
        return dict(entry.split("=", 1) for entry in entries if entry)

    def read(self, service, path, stack=None):
        done = self.shoald("exec", "-T", f"{stack or self.stack}_{service}", "--", "cat", path)
        assert done.returncode == 0, done.stderr
        return done.stdout
