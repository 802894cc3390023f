"""Commands that an engine refuses alone, at another moment, or in other words: each entry with its reason.

A refusal is accepted only for the input that its reason names. The same words for valid input are a fault.
"""

from tests.differential.generator.known_differences.conditions import (
    command_has,
    earlier,
    names_missing_object,
    refused_value_was_asked,
    same_cause,
    same_without,
)
from tests.differential.generator.known_differences.entry import KnownDifference

_FAILED = (
    r"([^\n]*\n)*"
    r"[^\n]*failed to create task for container: failed to create shim task: OCI runtime create failed: .*"
)
TAKEN = r"(?!.*Error response from daemon).*"
"""No refusal. The container's program may have said something."""
_NO_START = (
    rf"{_FAILED}|.*(failed to initialize logging driver|failed to join \w+ namespace|joining network namespace|"
    r"Cannot link to a non running container|error gathering device information|error while mounting volume|"
    r"unable to find (user|group)|uids and gids must be in range|but it is not a shared)\b.*"
)
"""dockerd's start has failed, and not for a network."""
_NOT_YET = rf"{TAKEN}|{_NO_START}|.*failed to set up container networking\b.*"
"""dockerd has made the container. Its start is still to come, or has failed, maybe for another fault."""
_NO_OBJECT = r".*(could not get container for |No such (container|image): |Conflict\. The container name|no command).*"
"""dockerd has not noticed the fault, and refuses for a name or a missing command."""
_UNNOTICED = rf"{_NOT_YET}|{_NO_OBJECT}"
_MADE = rf"{_NOT_YET}|.*(OCI runtime create failed: |network \S+ not found).*"
"""`shoald` has made the container. A start may have failed, also in crun's words."""
_START = r"(run|start|restart)\.err|end\.json/containers/.*/State/Error"
"""The places that tell why a start has failed."""
_CREATE = r"(run|create)\.err"

_DOMAIN_OF_HOST = earlier(r'(--uts |"UTSMode": ")host', r'(--domainname |"Domainname": ")[^"]')
_BAD_WEIGHT = r"--blkio-weight (\d|100[1-9]|10[1-9]\d|1[1-9]\d\d|[2-9]\d{3}|\d{5}) "
_BAD_LOG_LIMIT = r"max-file=0|max-size=x"
_NO_IPC_NAME = r"--ipc container: "
_DRIVE = r"(-v|--volume) a:/data"
_EMPTY_GROUP = earlier(r'--group-add[= ] |"GroupAdd": \[""\]')
_OVER_HOSTS = command_has(r":/etc/hosts ")
_NO_LINK_NAME = command_has(r"--link :")

REFUSALS: tuple[KnownDifference, ...] = (
    KnownDifference(
        r"in vain\.out",
        "a container that can't be made leaves no volume",
        r"|\d+ made, 0 left",
        r"\d+ made, \d+ left",
        when=command_has(r"^(run|create|POST /containers/create)"),
        ends=True,
    ),
    KnownDifference(
        _START,
        "a domain name beside the host's names is left out, with a warning",
        _MADE,
        r".*sysctl \\?\"kernel\.domainname\\?\" is not in a separate kernel namespace.*",
        when=_DOMAIN_OF_HOST,
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "a domain name beside the host's names gets a warning at the creation; dockerd fails only at the start",
        r"WARNING: Domainname is discarded: [^\n]*\n",
        r"\n?",
        when=_DOMAIN_OF_HOST,
    ),
    KnownDifference(_START, "the words are crun's", r".*OCI runtime .*", _FAILED, when=same_cause),
    KnownDifference(
        r"network create\.err",
        "the text says which values there are",
        r".*invalid com\.docker\.network\..*",
        r".*failed to parse com\.docker\.network\..*",
        when=refused_value_was_asked(r"invalid (com\.docker\S+) '(.*?)'"),
    ),
    KnownDifference(
        r"network create\.err",
        "the text says what is wrong",
        r".*invalid bridge name.*",
        r".*result out of range.*",
        when=command_has(r"bridge\.name=\S{16}"),
    ),
    KnownDifference(
        r"(run|create|update)\.err",
        "refused on every kernel",
        r".*Range of blkio weight is from 10 to 1000.*",
        rf"{_NOT_YET}|.*Duplicate mount point.*",
        when=command_has(_BAD_WEIGHT),
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "a value that only this engine refuses is told before a missing command, or a name that is missing or taken",
        r".*(Range of blkio weight|max-file cannot be|invalid IPC mode: container:\W|'a:/data' mount path must be).*",
        _NO_OBJECT,
        when=command_has(f"{_BAD_WEIGHT}|{_BAD_LOG_LIMIT}|{_NO_IPC_NAME}|{_DRIVE}"),
    ),
    KnownDifference(
        _CREATE,
        "refused before there is a container; with dockerd its start fails",
        r".*(max-file cannot be less than 1\b|invalid value for max-size: ).*",
        _NOT_YET,
        when=command_has(_BAD_LOG_LIMIT),
        ends=True,
    ),
    KnownDifference(
        _START,
        "the words are the kernel's",
        r".*annot assign requested address.*",
        r".*annot assign requested address.*",
        when=earlier(r"(-p|--publish) \S+:\d*:\d|--mac-address|HostIp"),
    ),
    KnownDifference(
        _CREATE,
        "a name is missing, so there is no container; with dockerd its start fails",
        r".*invalid IPC mode: container:\W.*",
        _NOT_YET,
        when=command_has(rf'{_NO_IPC_NAME}|"IpcMode": "container:"'),
        ends=True,
    ),
    KnownDifference(
        _START,
        "there is no proxy in user space whose start could fail",
        r".*failed to bind host port for \S+/sctp: protocol not supported\W*",
        r".*error starting userland proxy: failed to listen on \S+: protocol not supported\W*",
        when=earlier("/sctp"),
    ),
    KnownDifference(
        r"exec\.(err|out)|end\.json/sees/.*/refused/runtime",
        "the words are crun's",
        r"['\"]?OCI runtime exec failed: .*",
        r"['\"]?OCI runtime exec failed: .*",
        when=same_cause,
    ),
    KnownDifference(
        r"exec\.(err|out)|end\.json/sees/.*/refused",
        "a restart by SIGKILL leaves a process; dockerd may kill the new one, too, and calls the container running",
        TAKEN,
        r".*error starting setns process: fork/exec /proc/self/exe: no such file or directory.*",
        when=earlier(r"^restart |/restart"),
        ends=True,
    ),
    KnownDifference(
        r"volume create\.err",
        "dockerd names one of two missing options by chance",
        ".*missing required option.*",
        ".*missing required option.*",
        when=same_without('"(type|device)"') & command_has(r"^(?!.*(type|device)=)"),
    ),
    KnownDifference(
        r"(run|create|update)\.err",
        "refused at once, not by the start",
        r".*Requested (CPUs|memory nodes) are not available.*",
        rf"{_UNNOTICED}|.*Cannot update container .*",
        when=command_has(
            r'--cpuset-cpus ([2-9]|\d\d)|--cpuset-mems [1-9]|"CpusetCpus": "([2-9]|\d\d)|"CpusetMems": "[1-9]'
        ),
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "refused at once, not by the start",
        r".*nvalid tmpfs option.*",
        rf"{_NOT_YET}|.*nvalid tmpfs option.*",
        when=command_has(r'--tmpfs \S+:nope|"Tmpfs": {"[^"]*": "nope"'),
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "a hostname has 64 bytes at most",
        r".*invalid hostname format.*",
        _UNNOTICED,
        when=command_has(r'(--hostname |"Hostname": ")[^\s"]{65}'),
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "a port has a number from 1 on, and a known protocol",
        r".*Invalid port specification: '(0/\w+|\d+/nope|x?(/tcp)?)'.*",
        rf"{_UNNOTICED}|.*[Ii]nvalid port.*",
        when=command_has(r'--expose (0|\S+/nope)? |(-p|--publish) \S*(:0|/nope) |"(0/tcp|80/nope|x|x/tcp|)": [{\[]'),
        ends=True,
    ),
    KnownDifference(
        r"network create\.err",
        "a subnet needs room for a container",
        r".*too small for a gateway.*",
        rf"{TAKEN}|.*(failed to allocate|no available).*",
        when=command_has(r"\.\d+/3[12]\b"),
        ends=True,
    ),
    KnownDifference(
        r"network connect\.err",
        "a network that is not there is told at once, not by the next start",
        r".*network .* not found\n?",
        TAKEN,
        when=names_missing_object,
        ends=True,
    ),
    KnownDifference(
        r"network connect\.err",
        "`none` is refused also beside a network that is not there yet",
        r".*one of the networks in private \(none\) mode\n?",
        r"\n?",
        when=earlier(r"(--network|network connect.*) none ") & earlier(r"--network |NetworkMode"),
        ends=True,
    ),
    KnownDifference(
        r"(run|create|network connect)\.err",
        "an address may be asked for wherever it is free",
        r".*no configured subnet or ip-range contain.*",
        r".*only when connecting to networks with user configured subnets.*",
        when=refused_value_was_asked(r"contains? the IP address (\S+?)\.?\s"),
    ),
    KnownDifference(
        r"(run|start|restart|update)\.err",
        "crun takes its largest or smallest weight instead",
        _MADE,
        r".*the (maximum|minimum) allowed cpu-shares is .*",
        when=earlier(r'(--cpu-shares |"CpuShares": )(1|26214[5-9]|\d{7,})\b'),
        ends=True,
    ),
    KnownDifference(
        r"(run|create|stop)\.err",
        "there is no such signal",
        r".*invalid signal: (0|65)\W.*",
        _UNNOTICED,
        when=command_has(r'(signal |Signal": "|signal=)(0|65)\b'),
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "the docker CLI takes `a:` for a drive of Windows, and such a path can't be",
        r".*'a:/data' mount path must be absolute.*",
        _NOT_YET,
        when=command_has(_DRIVE),
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "a setting of the host's namespace is refused at once, not by the start",
        r".*sysctl '.*' is not allowed in the host's \w+ namespace.*",
        rf"{_NOT_YET}|.*error looking up volume plugin .*",
        when=command_has(r'(--(network|ipc|uts) |Mode": ")host', "--sysctl|Sysctls"),
        ends=True,
    ),
    KnownDifference(
        r"(run|create|network connect)\.err",
        "an impossible address is told at once, not by the start",
        r".*invalid link-local IP address.*",
        rf"{_UNNOTICED}|.*invalid link local IP address.*",
        when=command_has(r"--link-local-ip (?!169\.254\.|fe80:)"),
        ends=True,
    ),
    KnownDifference(
        r"(run|start|logs)\.(err|out)",
        "the runtimes begin with other process ids in a container",
        r".*\[FATAL tini \(\d+\)\].*",
        r".*\[FATAL tini \(\d+\)\].*",
        when=same_without(r"(?<=tini )\(\d+\)"),
    ),
    KnownDifference(
        _START,
        "crun sets the limits that the machine allows",
        _MADE,
        r".*error setting rlimit type \d+: operation not permitted.*",
        when=earlier(r'--ulimit \S+-1|--ulimit stack=|"(Soft|Hard)": -1'),
        ends=True,
    ),
    KnownDifference(
        r"update\.err",
        "negative shares are refused at once, not by the kernel, nor by the next start",
        r".*invalid CPU shares \(-.*",
        r"\n?|.*the maximum allowed cpu-shares is .*",
        when=command_has(r'(--cpu-shares |"CpuShares": )-'),
        ends=True,
    ),
    KnownDifference(
        r"update\.err",
        "swap without enough memory is refused at once, not by the kernel, nor by the next start",
        r".*(always set the Memory limit when using Memoryswap limit|"
        r"Minimum memoryswap limit should be larger than memory limit).*",
        r"\n?|.*memory\.memsw\.limit_in_bytes: invalid argument.*",
        when=command_has(r'(--memory-swap |"MemorySwap": )[1-9]'),
        ends=True,
    ),
    KnownDifference(
        r"network create\.err",
        "subnets that overlap are told in the same words, also beside a range of addresses",
        r".*Pool overlaps with other one on this address space\s*",
        r".*(networks have overlapping IPv4|failed to allocate gateway .*: Address already in use)\s*",
        when=command_has("--subnet|Subnet"),
    ),
    KnownDifference(
        r"network create\.err",
        "one driver chooses addresses",
        r'.*plugin "null" not found.*',
        r".*Error response from daemon: .*",
        when=command_has(r'--ipam-driver null|"Driver": "null"'),
    ),
    KnownDifference(
        _CREATE,
        "the words of dockerd 28",
        r".*invalid isolation.*",
        r".*Invalid isolation.*",
        when=command_has(r'(--isolation |"Isolation": ")(?!default)\w'),
    ),
    KnownDifference(
        r"network create\.err",
        "IPv6 addresses are chosen, as with dockerd 28",
        TAKEN,
        r".*non-overlapping IPv6 address pool.*",
        when=command_has(r'--ipv6|"EnableIPv6": true'),
        ends=True,
    ),
    KnownDifference(
        r"rm\.err",
        "the name is the user's own, as with dockerd 28",
        r".*cannot remove container \"gen.*",
        r".*cannot remove container \"/gen.*",
        when=same_without(r'(?<=container ")/'),
    ),
    KnownDifference(
        r"network disconnect\.err",
        "a container that is not there is told in the same words everywhere",
        ".*No such container.*",
        ".*(endpoint|network) .* not found.*",
        when=names_missing_object,
    ),
    KnownDifference(
        r"update\.err",
        "a limit is taken where there was none",
        TAKEN,
        r".*smaller than already set memoryswap.*",
        when=command_has(r'(-m |--memory |"Memory": )[1-9]'),
        ends=True,
    ),
    KnownDifference(
        r"network connect\.err",
        "what is not there is told first",
        r".*(No such container|network .* not found).*",
        r".*Error response from daemon: .*",
        when=names_missing_object,
    ),
    KnownDifference(
        _START,
        "a missing network is told before other faults of a start",
        r".*network .* not found.*",
        _NO_START,
        when=names_missing_object,
        ends=True,
    ),
    KnownDifference(
        _START,
        "a network that can't be joined is told before other faults of a start",
        r".*failed to set up container networking: .*",
        _NO_START,
        when=earlier(r"--ip6? |ip=|--link|network connect|IPAMConfig"),
        ends=True,
    ),
    KnownDifference(
        _START,
        "a missing network is told in the same words beside others; dockerd's words depend on which it joins first",
        r".*network \S+ not found.*",
        r".*could not find a network matching network mode (\S+): network \1 not found.*",
        when=names_missing_object,
    ),
    KnownDifference(
        _START,
        "dockerd 28 drops the connection at an empty group",
        r".*unable to find group : .*",
        r".*error during connect: Post \S+: EOF\b.*",
        when=_EMPTY_GROUP,
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "the text names the place in the container, not that on the host",
        r".*over existing file, file exists /etc/hosts\W.*",
        r".*source \S+/merged/etc/hosts is not directory.*",
        when=_OVER_HOSTS,
    ),
    KnownDifference(
        _CREATE,
        "a volume over a file is refused at once; by dockerd's start, if the volume has content",
        r".*over existing file, file exists /etc/hosts\W.*",
        _NOT_YET,
        when=_OVER_HOSTS,
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "a link without a container is no link",
        r".*bad format for links: :.*",
        r".*could not get container for : invalid name.*",
        when=_NO_LINK_NAME,
    ),
    KnownDifference(
        _CREATE,
        "a link without a container is no link, also on a network where dockerd looks for no target",
        r".*bad format for links: :.*",
        _NOT_YET,
        when=_NO_LINK_NAME,
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "a namespace of a container that is not there is refused at once, not by the start",
        r".*Error response from daemon: No such container: .*",
        _NOT_YET,
        when=command_has(r'(--(pid|ipc) |(Pid|Ipc)Mode": ")container:') & names_missing_object,
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "a tmpfs hides no volume: what is written there would be lost",
        r".*Duplicate mount point: .*",
        _UNNOTICED,
        when=command_has("[Tt]mpfs", r"(-v|--volume|--mount|--volumes-from) |Binds|Mounts|Volumes")
        & refused_value_was_asked(r"Duplicate mount point: (/[\w/]*)"),
        ends=True,
    ),
    KnownDifference(
        r"exec\.(err|out)",
        "the text says which directory is wrong",
        r".*the working directory '.*' is invalid.*",
        r".*Cwd must be an absolute path.*",
        when=command_has(r'(-w |--workdir |"WorkingDir": ")[^/]'),
    ),
    KnownDifference(
        r"load\.err",
        "the text says what is wrong with the archive",
        r".*invalid (tar header|image archive): .*",
        r".*(invalid tar header|no such file or directory|invalid archive).*",
        when=command_has(r"-i (/etc/passwd|\$DIR/x\.tar)"),
    ),
    KnownDifference(
        r"update\.err",
        "the words are crun's; each runtime has written other limits before the limit that the kernel refuses",
        r".*Cannot update container .*: writing file .*",
        r".*Cannot update container .*: runc did not terminate successfully: .*",
        when=same_cause,
        ends=True,
    ),
    KnownDifference(
        r"update\.err",
        "what the kernel refuses is told",
        r".*writing file `cpu\.rt_period_us`: Invalid argument.*",
        TAKEN,
        when=command_has(r"--cpu-rt-period (-|\d{10})"),
        ends=True,
    ),
    KnownDifference(
        r"run\.err",
        "a privileged container may name the profile of the engine, too",
        _MADE,
        r".*Decoding seccomp profile failed: invalid character 'b' .*",
        when=command_has("--privileged", "seccomp=builtin"),
        ends=True,
    ),
    KnownDifference(
        r"(run|start|restart)\.err",
        "two endpoints with one MAC address would take each other's traffic",
        r".*MAC address \S+ is already in use on network .*",
        rf"{_NOT_YET}|.*Address already in use.*",
        when=earlier(r"mac-address|MacAddress|/json ?networks"),
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "a multicast address is refused at once, not by the start",
        r".*invalid MAC address 01:00:5e:00:00:01.*",
        _UNNOTICED,
        when=command_has("01:00:5e:00:00:01"),
        ends=True,
    ),
    KnownDifference(
        _CREATE,
        "`--volumes-from` leaves out a tmpfs however it was made; dockerd looks for a volume of that name",
        _MADE,
        r".*get: no such volume.*",
        when=command_has("--volumes-from|VolumesFrom") & earlier("[Tt]mpfs"),
        ends=True,
    ),
    KnownDifference(
        r"exec\.(err|out)|end\.json/sees/.*/refused",
        "a command runs also after the target of a link has stopped or has left the default bridge",
        TAKEN,
        r".*(Cannot link to a non running container: |container \S+ not attached to default bridge network).*",
        when=earlier("--link |Links"),
        ends=True,
    ),
    KnownDifference(
        _START,
        "of two containers that don't run each engine names another",
        r".*Cannot link to a non running container.*",
        r".*failed to join \w+ namespace: container .* is not running.*",
        when=earlier("--link |Links", "container:"),
    ),
    KnownDifference(
        r"cp\.err",
        "nothing is copied below a tmpfs into a root that is read-only",
        r".*mounted volume is marked read-only\n?",
        r"\n?",
        when=earlier("--read-only|ReadonlyRootfs", "[Tt]mpfs"),
        ends=True,
    ),
    KnownDifference(
        r"commit\.err",
        "a container can be committed also after `rmi -f` of its image",
        r"\n?",
        r".*failed to get digest sha256:\w+: open \S+/imagedb/content/\S+: no such file or directory\s*",
        when=earlier(r"^rmi .*-f|^DELETE /images/.*force"),
        ends=True,
    ),
)
