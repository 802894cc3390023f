"""The options of a deployment, as the code below its command gets them. Pure."""

import msgspec

from api.types.stacks import TIMEOUT_S


class Options(msgspec.Struct, frozen=True, kw_only=True):
    """Each field has the name of its flag."""

    dry_run: bool = False
    show_values: bool = False
    with_registry_auth: bool = False
    yes: bool = False
    detach: bool = False
    timeout: int = TIMEOUT_S
    allow_empty_volumes: bool = False
    empty_volumes: list[str] = []
    """The values of `--allow-empty-volumes=NAME`."""
    return_to_data: list[str] = []
    allow_broken_addresses: bool = False
    ignore_majority: bool = False


class FileOptions(Options, frozen=True, kw_only=True):
    """Those of `shoal deploy`."""

    name: str | None = None
    services: list[str] = []
    file: list[str] = []
    env_file: list[str] = []
    profile: list[str] = []
    no_deps: bool = False
    prune: bool = False
    force_recreate: bool = False
    pull: bool = False
    no_cache: bool = False
    build_arg: list[str] = []
    no_build: bool = False
    images_from: str | None = None
    allow_unset: list[str] = []
    ignore_unsupported: bool = False
    allow_unknown_labels: bool = False
    allow_used_ports: bool = False
    no_project_mounts: bool = False
    copy_project_mounts: bool = False
