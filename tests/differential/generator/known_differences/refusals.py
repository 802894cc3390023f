"""Commands that an engine refuses alone, at another moment, or in other words: each entry with its reason."""

from __future__ import annotations

from tests.differential.generator.known_differences.entry import KnownDifference

_FAILED = (
    r"([^\n]*\n)*"
    r"[^\n]*failed to create task for container: failed to create shim task: OCI runtime create failed: .*"
)
_TAKEN = r"(?!.*Error response from daemon).*"
"""No refusal. The container's program may have said something."""
_NO_START = (
    rf"{_FAILED}|.*(failed to initialize logging driver|failed to join \w+ namespace|joining network namespace|"
    r"Cannot link to a non running container|error gathering device information|error while mounting volume|"
    r"unable to find (user|group)|uids and gids must be in range|but it is not a shared)\b.*"
)
"""dockerd's start has failed, and not for a network."""
_NOT_YET = rf"{_TAKEN}|{_NO_START}|.*failed to set up container networking\b.*"
"""dockerd has made the container. Its start is still to come, or has failed, maybe for another fault."""
_MADE = rf"{_NOT_YET}|.*OCI runtime create failed: .*"
"""`shoald` has made the container. A start may have failed, also in crun's words."""
_START = r"(run|start|restart)\.err|end\.json/containers/.*/State/Error"
"""The places that tell why a start has failed."""

REFUSALS: tuple[KnownDifference, ...] = (
    KnownDifference(
        r"in vain\.out",
        "a container that can't be made leaves no volume",
        r"|\d+ made, 0 left",
        ends=True,
    ),
    KnownDifference(
        _START,
        "a domain name beside the host's names is left out, with a warning",
        dockerd=r".*sysctl \"kernel\.domainname\" is not in a separate kernel namespace.*",
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "a domain name beside the host's names gets a warning at the creation; dockerd fails only at the start",
        r"WARNING: Domainname is discarded: [^\n]*\n",
        r"\n?",
    ),
    KnownDifference(
        _START,
        "the words are crun's",
        r".*OCI runtime .*",
        _FAILED,
    ),
    KnownDifference(
        r"network create\.err", "the text says which values there are", r".*invalid com\.docker\.network\..*"
    ),
    KnownDifference(
        r"network create\.err", "the text says what is wrong", r".*invalid bridge name.*", r".*result out of range.*"
    ),
    KnownDifference(
        r"(run|create|update)\.err",
        "refused on every kernel",
        r".*Range of blkio weight is from 10 to 1000.*",
        rf"{_NOT_YET}|.*Duplicate mount point.*",
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "a wish that only this engine refuses is told before a missing command, or a name that is missing or taken",
        r".*(Range of blkio weight|max-file cannot be|invalid IPC mode: container:\W|'a:/data' mount path must be).*",
        r".*(could not get container for |No such (container|image): |Conflict\. The container name|no command).*",
    ),
    KnownDifference(
        r"(run|create)\.err",
        "refused before there is a container; with dockerd its start fails",
        r".*(max-file cannot be less than 1\b|invalid value for max-size: ).*",
        _NOT_YET,
        ends=True,
    ),
    KnownDifference(
        _START,
        "the words are the kernel's",
        r".*annot assign requested address.*",
        r".*annot assign requested address.*",
    ),
    KnownDifference(
        r"(run|create)\.err",
        "a name is missing, so there is no container; with dockerd its start fails",
        r".*invalid IPC mode: container:\W.*",
        _NOT_YET,
        ends=True,
    ),
    KnownDifference(
        _START,
        "there is no proxy in user space whose start could fail",
        r".*failed to bind host port for \S+/sctp: protocol not supported\W*",
        r".*error starting userland proxy: failed to listen on \S+: protocol not supported\W*",
    ),
    KnownDifference(
        r"exec\.(err|out)|end\.json/sees/.*/refused/runtime",
        "the words are crun's",
        r"['\"]?OCI runtime exec failed: .*",
        r"['\"]?OCI runtime exec failed: .*",
    ),
    KnownDifference(
        r"exec\.(err|out)|end\.json/sees/.*/refused",
        "a restart by SIGKILL leaves a process; dockerd may kill the new one, too, and calls the container running",
        dockerd=r".*error starting setns process: fork/exec /proc/self/exe: no such file or directory.*",
        ends=True,
    ),
    KnownDifference(
        r"volume create\.err",
        "dockerd names one of two by chance",
        ".*missing required option.*",
        ".*missing required option.*",
    ),
    KnownDifference(
        r"(run|create|update)\.err",
        "refused at once, not by the start",
        r".*Requested (CPUs|memory nodes) are not available.*",
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "refused at once, not by the start",
        r".*nvalid tmpfs option.*",
        rf"{_NOT_YET}|.*nvalid tmpfs option.*",
        ends=True,
    ),
    KnownDifference(r"(run|create)\.err", "a hostname has 64 bytes at most", r".*invalid hostname format.*", ends=True),
    KnownDifference(
        r"(run|create)\.err",
        "there is neither port 0 nor another protocol",
        r".*Invalid port specification: '.*",
        ends=True,
    ),
    KnownDifference(
        r"network create\.err",
        "a subnet needs room for a container",
        r".*too small for a gateway.*",
        ends=True,
    ),
    KnownDifference(
        r"network connect\.err",
        "a network that is not there is told at once, not by the next start",
        r".*network .* not found\n?",
        _TAKEN,
        ends=True,
    ),
    KnownDifference(
        r"network connect\.err",
        "`none` is refused also beside a network that is not there yet",
        r".*one of the networks in private \(none\) mode\n?",
        r"\n?",
        ends=True,
    ),
    KnownDifference(
        r"(run|create|network connect)\.err",
        "an address may be asked for wherever it is free",
        r".*no configured subnet or ip-range contain.*",
        r".*only when connecting to networks with user configured subnets.*",
    ),
    KnownDifference(
        r"(run|start|restart|update)\.err",
        "crun takes its largest or smallest weight instead",
        dockerd=r".*the (maximum|minimum) allowed cpu-shares is .*",
        ends=True,
    ),
    KnownDifference(r"(run|create|stop)\.err", "there is no such signal", r".*invalid signal: (0|65)\W.*", ends=True),
    KnownDifference(
        r"(run|create)\.err",
        "the docker CLI takes `a:` for a drive of Windows, and such a path can't be",
        r".*'a:/data' mount path must be absolute.*",
        _NOT_YET,
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "a setting of the host's namespace is refused at once, not by the start",
        r".*sysctl '.*' is not allowed in the host's \w+ namespace.*",
        rf"{_NOT_YET}|.*error looking up volume plugin .*",
        ends=True,
    ),
    KnownDifference(
        r"(run|create|network connect)\.err",
        "an impossible address is told at once, not by the start",
        r".*invalid link-local IP address.*",
        ends=True,
    ),
    KnownDifference(
        r"(run|start)\.(err|out)",
        "processes have other numbers",
        r".*\[FATAL tini \(\d+\)\].*",
        r".*\[FATAL tini \(\d+\)\].*",
    ),
    KnownDifference(
        _START,
        "crun sets the limits that the machine allows",
        dockerd=r".*error setting rlimit type \d+: operation not permitted.*",
        ends=True,
    ),
    KnownDifference(
        r"update\.err",
        "refused at once, not by the kernel, nor by the next start",
        r".*(invalid CPU shares|always set the Memory limit when using Memoryswap limit|"
        r"Minimum memoryswap limit should be larger than memory limit).*",
        r"\n?|.*memory\.memsw\.limit_in_bytes: invalid argument.*",
        ends=True,
    ),
    KnownDifference(
        r"network create\.err",
        "subnets that overlap are told in the same words, also beside a range of addresses",
        r".*Pool overlaps with other one on this address space\s*",
        r".*(networks have overlapping IPv4|failed to allocate gateway .*: Address already in use)\s*",
    ),
    KnownDifference(r"network create\.err", "one driver chooses addresses", r'.*plugin "null" not found.*'),
    KnownDifference(
        r"(run|create)\.err", "the words of dockerd 28", r".*invalid isolation.*", r".*Invalid isolation.*"
    ),
    KnownDifference(
        r"network create\.err",
        "IPv6 addresses are chosen, as with dockerd 28",
        dockerd=r".*non-overlapping IPv6 address pool.*",
        ends=True,
    ),
    KnownDifference(
        r"rm\.err",
        "the name is the user's own, as with dockerd 28",
        r".*cannot remove container \"gen.*",
        r".*cannot remove container \"/gen.*",
    ),
    KnownDifference(
        r"network disconnect\.err",
        "a container that is not there is told in the same words everywhere",
        ".*No such container.*",
        ".*(endpoint|network) .* not found.*",
    ),
    KnownDifference(
        r"update\.err",
        "a limit is taken where there was none",
        dockerd=r".*smaller than already set memoryswap.*",
        ends=True,
    ),
    KnownDifference(
        r"network connect\.err",
        "what is not there is told first",
        r".*(No such container|network .* not found).*",
    ),
    KnownDifference(
        _START,
        "a network that is missing, or can't be joined, is told before other faults of a start",
        r".*(network .* not found|failed to set up container networking: ).*",
        _NO_START,
        ends=True,
    ),
    KnownDifference(
        _START,
        "a missing network is told in the same words beside others; dockerd's words depend on which it joins first",
        r".*network \S+ not found.*",
        r".*could not find a network matching network mode (\S+): network \1 not found.*",
    ),
    KnownDifference(_START, "dockerd 28 breaks off at an empty group", dockerd=r".*: EOF\..*", ends=True),
    KnownDifference(
        r"(start|restart)\.err",
        "dockerd 28 breaks off at an empty group; these commands tell it without a full stop",
        r".*unable to find group : .*",
        r".*error during connect: Post \S+: EOF\n.*",
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "the text names the place in the container, not that on the host",
        r".*over existing file, file exists /etc/hosts\W.*",
        r".*source \S+/merged/etc/hosts is not directory.*",
    ),
    KnownDifference(
        r"(run|create)\.err",
        "a volume over a file is refused at once; by dockerd's start, if the volume has content",
        r".*over existing file, file exists /etc/hosts\W.*",
        _NOT_YET,
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "a link without a container is no link",
        r".*bad format for links: :.*",
        r".*could not get container for : invalid name.*",
    ),
    KnownDifference(
        r"(run|create)\.err",
        "a link without a container is no link, also on a network where dockerd looks for no target",
        r".*bad format for links: :.*",
        _NOT_YET,
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "a namespace of a container that is not there is refused at once, not by the start",
        r".*Error response from daemon: No such container: .*",
        _NOT_YET,
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "a tmpfs hides no volume: what is written there would be lost",
        r".*Duplicate mount point: .*",
        ends=True,
    ),
    KnownDifference(
        r"exec\.(err|out)",
        "the text says which directory is wrong",
        r".*the working directory '.*' is invalid.*",
        r".*Cwd must be an absolute path.*",
    ),
    KnownDifference(
        r"logs\.err",
        "the runtimes begin with other process ids in a container",
        r".*\[FATAL tini \(\d+\)\].*",
        r".*\[FATAL tini \(\d+\)\].*",
    ),
    KnownDifference(
        r"load\.err", "the text says what is wrong with the archive", r".*invalid (tar header|image archive): .*"
    ),
    KnownDifference(
        r"network disconnect\.err",
        "a network that is not there is told first",
        r".*network .* not found.*",
        r".*is not connected to the network.*",
    ),
    KnownDifference(
        r"update\.err",
        "the words are crun's; each runtime has written other limits before the limit that the kernel refuses",
        r".*Cannot update container .*: writing file .*",
        r".*Cannot update container .*: runc did not terminate successfully: .*",
        ends=True,
    ),
    KnownDifference(
        r"update\.err",
        "what the kernel refuses is told",
        r".*writing file `cpu\.rt_period_us`: Invalid argument.*",
        _TAKEN,
        ends=True,
    ),
    KnownDifference(
        r"run\.err",
        "a privileged container may name the profile of the engine, too",
        dockerd=r".*Decoding seccomp profile failed: invalid character 'b' .*",
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "an address of a group is refused at once, not by the start",
        r".*invalid MAC address 01:00:5e:00:00:01.*",
        ends=True,
    ),
    KnownDifference(
        r"(run|create)\.err",
        "`--volumes-from` leaves out a tmpfs however it was made; dockerd looks for a volume of that name",
        _MADE,
        r".*get: no such volume.*",
        ends=True,
    ),
    KnownDifference(
        r"exec\.(err|out)|end\.json/sees/.*/refused",
        "a command runs also after the target of a link has stopped",
        dockerd=r".*Cannot link to a non running container: .*",
        ends=True,
    ),
    KnownDifference(
        _START,
        "of two containers that don't run each engine names another",
        r".*Cannot link to a non running container.*",
        r".*failed to join \w+ namespace: container .* is not running.*",
    ),
    KnownDifference(
        r"cp\.err",
        "nothing is copied below a tmpfs into a root that is read-only",
        r".*mounted volume is marked read-only\n?",
        r"\n?",
        ends=True,
    ),
    KnownDifference(
        r"commit\.err",
        "a container can be committed also after `rmi -f` of its image",
        r"\n?",
        r".*failed to get digest sha256:\w+: open \S+/imagedb/content/\S+: no such file or directory\s*",
        ends=True,
    ),
)
