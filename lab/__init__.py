"""Several swarm hosts on one machine, made of namespaces: the base of every test with more than one host.

Each host has its own net, mount, pid, uts, ipc and cgroup namespaces, its own /run, /var/lib, /proc and /sys, and its
own cgroup subtree. A switch, which is a bridge in its own namespace, connects the hosts and a registry. A lab leaves
the machine's own network alone. All processes of a lab are found, and ended, by the lab's cgroup.
See docs/contributing/lab.md.
"""
