"""Waits for a short program on the event loop. Apart from `programs.py`, whose users need not import asyncio."""

import asyncio
import contextlib

from base.programs import ProgramError, quote_last_line


async def communicate(process: asyncio.subprocess.Process, name: str, timeout_s: float) -> tuple[bytes, bytes]:
    """Returns the standard output and error of a process that has pipes for both.

    Raises ProgramError if it is killed at the time limit.
    """
    assert process.stdout is not None
    assert process.stderr is not None
    errors = bytearray()

    async def read_errors(pipe: asyncio.StreamReader) -> None:
        while data := await pipe.read(1 << 16):
            errors.extend(data)

    try:
        async with asyncio.timeout(timeout_s):
            output, _, _ = await asyncio.gather(process.stdout.read(), read_errors(process.stderr), process.wait())
    except TimeoutError:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        raise ProgramError(f"{name} did not end in {timeout_s:g} s{quote_last_line(bytes(errors))}") from None
    return output, bytes(errors)
