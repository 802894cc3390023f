"""The client of `outage.py`, run in a container's network namespace: `outage_client.py NAME PORT TIMEOUT`.

It prints a line once the service responds. When its input ends, it prints the start times of the failed requests. A
request consists of a lookup without retry, a new connection and a GET, and any status but 200 is a failure.
"""

import random
import socket
import sys
import threading
import time

import dns.exception
import dns.message
import dns.query

RATE = 20
START_S = 60


def request(name: str, port: int, timeout_s: float) -> bool:
    try:
        if not name[0].isdigit():
            response = dns.query.udp(dns.message.make_query(name, "A"), "127.0.0.11", timeout_s)
            name = random.choice([record.address for records in response.answer for record in records])
        with socket.create_connection((name, port), timeout_s) as connection:
            connection.sendall(b"GET / HTTP/1.0\r\nHost: web\r\n\r\n")
            return b" 200 " in connection.recv(100)
    except OSError, IndexError, dns.exception.DNSException:
        return False


def main(name: str, port: int, timeout_s: float) -> None:
    deadline = time.monotonic() + START_S
    while not all(request(name, port, timeout_s) for _ in range(RATE)):
        if time.monotonic() > deadline:
            return
        time.sleep(0.2)
    print("ready", flush=True)
    failed: list[float] = []

    def record() -> None:
        began = time.monotonic()
        if not request(name, port, timeout_s):
            failed.append(began)

    threads = [threading.Thread(target=sys.stdin.read)]
    threads[0].start()
    while threads[0].is_alive():
        threads.append(threading.Thread(target=record))
        threads[-1].start()
        time.sleep(1 / RATE)
    for thread in threads:
        thread.join()
    print(failed)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]), float(sys.argv[3]))
