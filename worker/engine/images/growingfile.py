"""Reading a file that another thread still writes: a layer is unpacked while its blob arrives."""

import io
import os
import threading
from pathlib import Path

from api.errors import Cancelled


class GrowingFile(io.RawIOBase):
    """A growing file for one reader. A read waits until the file has enough bytes, or is whole.

    The writer calls `grow` and `end`; the reader closes the file.
    """

    def __init__(self, path: Path) -> None:
        super().__init__()
        self._fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
        self._news = threading.Condition()
        self._at = 0
        self._size = 0
        self._ended = False
        self._whole = False

    def grow(self, size: int) -> None:
        """The file has `size` bytes now."""
        with self._news:
            self._size = size
            self._news.notify_all()

    def end(self, *, whole: bool) -> None:
        """The file grows no more. `whole`: its bytes are right. Otherwise reads raise Cancelled. The first call
        counts."""
        with self._news:
            if not self._ended:
                self._ended, self._whole = True, whole
                self._news.notify_all()

    def readable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._at

    def readinto(self, buffer: memoryview, /) -> int:  # type: ignore[override]
        with self._news:
            self._news.wait_for(lambda: self._ended or self._size - self._at >= len(buffer))
        count = os.preadv(self._fd, [buffer], self._at)
        # After the read, because a restarted download truncates the file, which would pass for its verified end.
        with self._news:
            if self._ended and not self._whole:
                raise Cancelled("the download of the file failed")
        self._at += count
        return count

    def close(self) -> None:
        if not self.closed:
            os.close(self._fd)
        super().close()
