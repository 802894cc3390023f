"""Shared by the tests of dockerfile language."""

import io
import tarfile


def context(dockerfile: str, files: dict[str, str], *, mtime: int = 0) -> bytes:
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for name, text in {"Dockerfile": dockerfile, **files}.items():
            member = tarfile.TarInfo(name)
            member.size, member.mtime = len(text), mtime
            archive.addfile(member, io.BytesIO(text.encode()))
    return output.getvalue()
