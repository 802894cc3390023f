"""`python hung_mount.py DIRECTORY` mounts a FUSE file system that never responds, like an NFS mount whose server is
down. When standard input is closed the program exits, and the mount is left disconnected."""

import ctypes
import os
import sys

if __name__ == "__main__":
    os.makedirs(sys.argv[1], exist_ok=True)
    options = f"fd={os.open('/dev/fuse', os.O_RDWR)},rootmode=40000,user_id=0,group_id=0,allow_other"
    if ctypes.CDLL(None, use_errno=True).mount(b"hung", sys.argv[1].encode(), b"fuse", 0, options.encode()) != 0:
        sys.exit(os.strerror(ctypes.get_errno()))
    print("mounted", flush=True)
    sys.stdin.read()
