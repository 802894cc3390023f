"""Generated projects with private files, and edits of their layout."""

import json
import posixpath
from dataclasses import dataclass, replace

EDITS = ("move compose", "rename env", "rename secret", "move directory", "add env", "remove env")


@dataclass(frozen=True)
class Tree:
    """All paths but `home` are relative to the project."""

    home: str
    """The project's directory in its repository."""
    compose: str
    env_file: str
    is_required: bool
    secret: str
    directory: str
    more_env_files: tuple[str, ...] = ("old.env",)

    @classmethod
    def draw(cls, rng):
        return cls(
            home=rng.choice([".", "apps/shop"]),
            compose=rng.choice(["compose.yaml", "compose.yaml", "deploy/compose.yaml", "deploy/stack.yml"]),
            env_file=rng.choice([".env", "web.env", "deploy/web.env"]),
            is_required=rng.random() < 0.5,
            secret=rng.choice(["token.key", "secrets/token.key"]),
            directory=rng.choice(["conf", "deploy/conf"]),
        )

    def edited(self, edit, rng):
        places = [
            path for path in ("compose.yaml", "deploy/compose.yaml", "ops/a/compose.yaml") if path != self.compose
        ]
        changes = {
            "move compose": {"compose": rng.choice(places)},
            "rename env": {"env_file": rng.choice(["app.env", "env/web.env"])},
            "rename secret": {"secret": rng.choice(["pay.key", "keys/token.key"])},
            "move directory": {"directory": "etc"},
            "add env": {"more_env_files": (*self.more_env_files, "new.env")},
            "remove env": {"more_env_files": self.more_env_files[1:]},
        }
        return replace(self, **changes[edit])

    def tracked_files(self, version):
        def relative(path):
            return "./" + posixpath.relpath(path, posixpath.dirname(self.compose) or ".")

        web = {
            "image": "busybox",
            "init": True,
            "restart": "always",
            "command": ["sleep", "1d"],
            "deploy": {"update_config": {"monitor": "100ms"}},
            "environment": {"VERSION": version},
            "env_file": [
                {"path": relative(self.env_file), "required": self.is_required},
                {"path": relative("never.env"), "required": False},
                *map(relative, self.more_env_files),
            ],
            "secrets": ["token"],
            "volumes": [f"{relative(self.directory)}:/conf:ro", f"{relative('app.ini')}:/app.ini:ro"],
        }
        document = {"name": "shop", "services": {"web": web}, "secrets": {"token": {"file": relative(self.secret)}}}
        return {self.compose: json.dumps(document), f"{self.directory}/index.html": "page", "app.ini": "settings"}

    def private_files(self, value):
        files = {file: f"{file.removesuffix('.env').upper()}=1\n" for file in self.more_env_files}
        return files | {self.env_file: f"KEY={value}\n", self.secret: value, f"{self.directory}/auth.conf": value}
