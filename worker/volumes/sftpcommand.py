"""What restic runs in its sandbox in place of ssh. Standard library only.

It hands its input and output to the daemon through the socket whose number is its argument. The daemon runs ssh on
them (`sftp.py`), and closes the third descriptor when ssh has ended.
"""

import os
import socket


def main(daemon: str) -> None:
    has_ended, for_daemon = os.pipe()
    handed_over = [0, 1, for_daemon]
    socket.send_fds(socket.socket(fileno=int(daemon)), [b"\n"], handed_over)
    for descriptor in handed_over:
        os.close(descriptor)
    os.read(has_ended, 1)
