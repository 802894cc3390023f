"""Stands in for rsync's remote shell: hands rsync's end of the connection to the daemon, and waits until the daemon has
finished with it. A program of its own, with the standard library only."""

import os
import socket


def main(daemon: str, *_remote_command: str) -> None:
    with socket.socket(fileno=int(daemon)) as control:
        socket.send_fds(control, [b"x"], [0, 1])
        os.close(0)
        os.close(1)
        control.recv(1)
