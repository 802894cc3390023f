"""A program that uploads files to a registry as blobs, and does nothing else: what a push costs without an engine.

Arguments: the registry's address, and the files, named by their SHA-256. Prints the seconds.
"""

import http.client
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

AT_ONCE = 5


def upload(address: str, file: Path) -> None:
    """Upload one file with two requests, as engines do."""
    connection = http.client.HTTPConnection(address)
    connection.request("POST", "/v2/bare/blobs/uploads/", headers={"Content-Length": "0"})
    begun = connection.getresponse()
    begun.read()
    upload_url = urlsplit(begun.headers["Location"])
    with file.open("rb") as content:
        size = {"Content-Length": str(file.stat().st_size), "Content-Type": "application/octet-stream"}
        connection.request("PUT", f"{upload_url.path}?{upload_url.query}&digest=sha256:{file.name}", content, size)
        done = connection.getresponse()
        done.read()
    if done.status != 201:
        raise RuntimeError(f"{address}: {done.status} {done.reason}")


if __name__ == "__main__":
    began = time.perf_counter()
    with ThreadPoolExecutor(AT_ONCE) as pool:
        list(pool.map(lambda name: upload(sys.argv[1], Path(name)), sys.argv[2:]))
    print(time.perf_counter() - began)
