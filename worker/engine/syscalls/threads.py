"""Threads for system calls that change the calling thread for good, such as entering a namespace."""

import threading
from collections.abc import Callable


def run_in_new_thread[T](name: str, work: Callable[[], T]) -> T:
    """Run `work` in a thread that ends with it, and hand on its result or error. Blocking."""
    result: list[T] = []
    failure: list[BaseException] = []

    def body() -> None:
        try:
            result.append(work())
        except BaseException as error:  # noqa: BLE001 - handed to the caller, whatever the error is
            failure.append(error)

    thread = threading.Thread(target=body, name=name)
    thread.start()
    thread.join()
    if failure:
        raise failure[0]
    return result[0]
