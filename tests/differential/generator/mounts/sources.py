"""Makes the image, and the sources of a case on a lab host."""

import functools
import io
import json
import tarfile

from lab.image import Image, archive, build, digest
from tests.differential.generator.mounts.cases import FILES, LINKS, MANAGED, PARENT_OF_DATA_ROOT, Case, Mount

IMAGE = "mounts:latest"
FIRST_ID = 200_000
"""The host's ID of the containers' root user with `userns-remap`."""

FUNCTIONS = """
directory() {
    mkdir -p "$1/directory" "$1/locked/open" "$1/users" "$1/group"
    echo "$1" >"$1/file"
    ln -s /image/directory "$1/link"
    chmod 700 "$1/locked" "$1/users"; chmod 777 "$1/locked/open"; chmod 775 "$1/group"
    chown "$user:$user" "$1/users"
}
pin() {
    directory "$1"; mount -t tmpfs -o mode=755 pins "$1/directory"; mount --make-private "$1/directory"
    touch "$1/directory/pinned"
    # A mount namespace is pinned only if its ID is higher than the current one's. Some kernels number them by CPU.
    for cpu in $(seq 0 $(($(nproc --all) - 1))); do
        taskset -c "$cpu" unshare "--$2=$1/directory/pinned" true && return
    done
}
"""
_RECIPES = {
    "file": "echo {0} >{0}",
    "link to a file": "echo {0} >{0}.target; ln -s {0}.target {0}",
    "socket": "perl -MSocket -e 'socket S, AF_UNIX, SOCK_STREAM, 0; bind S, pack_sockaddr_un shift or die' {0}",
    "pipe": "mkfifo {0}",
    "device": "mknod {0} c 1 3",
    "directory": "directory {0}",
    "link to a directory": "directory {0}.target; ln -s {0}.target {0}",
    "tree of mounts": "directory {0}; mount -t tmpfs -o noexec below {0}/directory; touch {0}/directory/below",
    "read-only mount": "directory {0}; mount --bind -o ro,nosuid {0} {0}",
    "unbindable mount": "directory {0}; mount --bind --make-unbindable {0} {0}",
    "pinned mount namespace": "pin {0} mount",
    "pinned network namespace": "pin {0} net",
    PARENT_OF_DATA_ROOT: "directory {0}",
}


def case_directory(case: Case) -> str:
    return f"/var/lib/cases/{case.name}"


def source_path(case: Case, index: int) -> str:
    if case.mounts[index].source == PARENT_OF_DATA_ROOT:
        return "/var/lib"
    return f"{case_directory(case)}/{index}"


def build_script(case: Case) -> str:
    """Shell commands that make the sources. They need `FUNCTIONS`."""
    root = FIRST_ID if case.is_remapped else 0
    lines = [f"mkdir -p {case_directory(case)}; cd {case_directory(case)}; user={root + 1000}"]
    for index, mount in enumerate(case.mounts):
        if mount.source not in (*MANAGED, "missing"):
            lines += [_RECIPES[mount.source].format(index), _hand_over(mount, str(index), root)]
    return "\n".join(lines)


def _hand_over(mount: Mount, path: str, root: int) -> str:
    if mount.owner == "root" or mount.source == "read-only mount":
        return ""
    if mount.owner == "everyone":
        return f"chmod {666 if mount.source in FILES else 777} {path}"
    return f"chown {root}:{root} {path}"


@functools.cache
def image_archive() -> bytes:
    """Busybox with `/image` and the links."""
    base = build()
    buffer = io.BytesIO(base.layer)
    with tarfile.open(fileobj=buffer, mode="a") as tar:
        for name in ("links", "image", "image/directory", "image/users"):
            member = tarfile.TarInfo(name)
            member.type, member.mode = tarfile.DIRTYPE, 0o755
            if name == "image/users":
                member.uid, member.gid, member.mode = 1000, 1000, 0o500
            tar.addfile(member)
        for name in ("image/file", "image/directory/of-the-image"):
            tar.addfile(tarfile.TarInfo(name))
        for path, text in LINKS.items():
            member = tarfile.TarInfo(path.lstrip("/"))
            member.type, member.linkname = tarfile.SYMTYPE, text
            tar.addfile(member)
    config = json.loads(base.config)
    config["rootfs"]["diff_ids"] = [digest(buffer.getvalue())]
    return archive(Image(layer=buffer.getvalue(), packed=b"", config=json.dumps(config).encode()), IMAGE)
