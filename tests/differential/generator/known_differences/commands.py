"""Where the two engines differ on purpose in generated sequences: each entry with its reason, as narrow as can be."""

import re
from collections.abc import Collection
from dataclasses import replace

from tests.differential.compare import Difference
from tests.differential.generator.known_differences import conditions
from tests.differential.generator.known_differences.conditions import (
    container,
    earlier,
    on_values,
    same_without,
    values,
)
from tests.differential.generator.known_differences.entry import EXACT, Condition, KnownDifference
from tests.differential.generator.known_differences.refusals import REFUSALS

_SEEN = r"(end\.json/sees/.*|(run|start|exec|logs)\.json)"
"""The places of what a container sees."""
KNOWN_DIFFERENCES: tuple[KnownDifference, ...] = (
    *REFUSALS,
    KnownDifference(
        r"end\.json/.*/GraphDriver/Data.*",
        "where an engine keeps its layers is its own affair",
        r"'(:?<data>/(containers|layers)/<id>/\w+)+'|\(absent\)",
        r"'(:?<data>/overlay2/<id>(-init)?/\w+)+'|'<id>'|\(absent\)",
        when=EXACT,
    ),
    KnownDifference(
        r"end\.json/.*/HostConfig/Runtime",
        "the runtime is crun, and there is no choice of another",
        "'crun'",
        "'runc'",
        when=EXACT,
    ),
    KnownDifference(
        r"end\.json/.*/HostConfig/MaskedPaths",
        "/proc/interrupts, which tells of other work on the machine, is hidden, too",
        when=conditions.only_adds("/proc/interrupts"),
    ),
    KnownDifference(
        r"(end\.json/networks/bridge|(network )?inspect\.json/\d)/Options/com\.docker\.network\.bridge\.name",
        "the link has a name of its own",
        "'shoal0'",
        "'docker0'",
        when=EXACT,
    ),
    KnownDifference(
        r"(end\.json/networks/.*|(network )?inspect\.json/\d)/IPAM/Config/\d/Gateway",
        "an address that the engine has chosen for the bridge is shown, too",
        dockerd=r"\(absent\)",
        when=conditions.gateway_in_subnet,
    ),
    KnownDifference(
        r"end\.json/rows/.*/Mounts/\d/Source",
        "the list shows where a volume is, as inspect does",
        dockerd="''",
        when=conditions.as_inspected,
    ),
    KnownDifference(
        r"end\.json/containers/.*/(HostnamePath|HostsPath|ResolvConfPath|LogPath)",
        "files that there are not have no path",
        "''",
        "'<path>'",
        when=conditions.has_ended,
    ),
    KnownDifference(
        r"end\.json/containers/.*/Config/Domainname",
        "who joins another's network has its names from the creation on, not only after a start",
        r"'.+'",
        "''",
        when=container("HostConfig.NetworkMode", "container:.*")
        & conditions.has_ended
        & earlier("--domainname|Domainname"),
    ),
    KnownDifference(
        r"end\.json/containers/.*/NetworkSettings/Sandbox(ID|Key)",
        "a container that ended has no sandbox",
        "''",
        "'<(id|path)>'",
        when=conditions.has_ended,
    ),
    KnownDifference(
        r"end\.json/containers/.*/NetworkSettings/SandboxKey",
        "a container on the host's network has no namespace file; dockerd names one for the host's namespace",
        "''",
        "'<path>'",
        when=conditions.on_host_network,
    ),
    KnownDifference(
        r"end\.json/(rows|containers)/.*/Networks/.*/(\w+ID|\w*Gateway|\w*Address|\w+PrefixLen)",
        "a container that ended has no address",
        r"''|0",
        r"'.+'|\d+",
        when=conditions.has_ended,
    ),
    KnownDifference(
        r"network inspect\.out",
        "the engine's choice of a gateway is shown, too",
        r"(\S+/\d+ \S+\s*)+",
        r"(\S+/\d+\s*)+",
        when=same_without(r"(?<=/\d\d) ?[\d.]*(?![\d./])|\s"),
    ),
    KnownDifference(
        r".*/files//dev/core",
        "crun makes the link, runc does not",
        "'symbolic link 777 0:0 0:0'",
        r"\(absent\)",
        when=EXACT,
    ),
    KnownDifference(
        r".*/mounts/(/proc/.*|/sys.*|/dev/console)", "the mounts are crun's", when=conditions.mount_as_strict
    ),
    KnownDifference(
        r".*/mounts//",
        "nothing of the host is ever mounted below a root",
        r"'(r[ow],relatime) overlay'",
        r"'(r[ow],relatime) master overlay'",
        when=same_without(" master"),
    ),
    KnownDifference(
        r".*/resolv/#?",
        "dockerd explains the file in comments",
        r"\(absent\)",
        r"\[?'.*",
        when=conditions.only_comments,
    ),
    KnownDifference(
        rf"{_SEEN}/hosts/(<ip>|10\.77\..*|\(chosen\))",
        "a container that has a link to itself finds its own name",
        r"\[.*\]",
        "'.*'",
        when=earlier("--link |Links") & conditions.only_adds_own_link,
    ),
    KnownDifference(
        r".*/files//dev/null",
        "crun gives the standard streams to the container's user",
        when=same_without(r"(?<=\d )\d+:\d+(?= )"),
    ),
    KnownDifference(
        r".*\.json/.*mounts/.*",
        "volumes don't follow mounts of the host",
        r"'(r[ow],[^ ]*) .*",
        r"'(r[ow],[^ ]*) master .*",
        when=same_without(" master"),
    ),
    KnownDifference(
        r"end\.json/containers/.*/BlkioWeight(Device)?",
        "kept for another kernel, with the same warning",
        r"\d+|\[{'Path': .*\]",
        r"\[\]|0",
        when=earlier("--blkio-weight|BlkioWeight"),
    ),
    KnownDifference(
        r"end\.json/rows/.*/LinkLocalIPs",
        "the list has all that was asked for",
        dockerd=r"\(absent\)",
        when=conditions.as_inspected,
    ),
    KnownDifference(
        r"create\.err",
        "a container keeps a block I/O weight that this kernel lacks, so its copy gets the warning again",
        r"(WARNING: Your kernel does not support Block I/O weight[^\n]*\n)+",
        "",
        when=conditions.command_has(r"name=\S+-copy") & earlier("--blkio-weight|BlkioWeight"),
    ),
    KnownDifference(
        r"end\.json/containers/.*-copy\d+/NetworkSettings/(EndpointID|Gateway|IPAddress|IPPrefixLen)",
        "a container that does not run has no address, also if it was created with the settings of one that does",
        "''|0",
        r"'<id>'|'<ip>'|\d+",
        when=conditions.has_ended,
    ),
    KnownDifference(
        r"(end|(network )?inspect)\.json/.*/MacAddress",
        "an address that was asked for is shown at once, one that an engine chose while it is used",
        r"''|'<mac>'|'[0-9a-f:-]+'",
        r"''|'<mac>'|'[0-9a-f:-]+'|\(absent\)",
        when=conditions.mac_address_as_asked,
    ),
    KnownDifference(
        r"end\.json/rows/.*/Ports",
        "a container whose start has failed has no ports; dockerd before 28 still lists them",
        r"\[\]",
        r"\[({'PrivatePort': \d+, 'Type': '\w+'}(, )?)+\]",
        when=conditions.has_ended,
    ),
    KnownDifference(
        r"end\.json/(containers|rows)/.*/Image(ID)?",
        "an image of this sequence has the time of its making",
        r"'sha256:.*'",
        r"'sha256:.*'",
        when=conditions.has_own_image,
    ),
    KnownDifference(
        r"end\.json/.*/Mounts/\d/(Name|Driver)",
        "empty for binds: programs rely on the fields",
        "''",
        r"\(absent\)",
        when=Condition(lambda found: found.path[-1][1]["Type"] != "volume"),
    ),
    KnownDifference(
        r".*/(addresses|links)/(shoal0|docker0)",
        "the default bridge's link has a name of its own",
        when=conditions.same_but_for_the_bridge,
    ),
    KnownDifference(
        r".*/routes/.*",
        "the default bridge's link has a name of its own",
        r".*shoal0.*",
        r".*docker0.*",
        when=same_without("shoal0|docker0"),
    ),
    KnownDifference(
        r"end\.json/.*/(DriverOpts|IPAMConfig|Aliases)",
        "without options there are none",
        r"None|{}",
        r"None|{}|\[\]",
        when=EXACT,
    ),
    KnownDifference(
        r"end\.json/.*/DNSNames",
        "the names of an endpoint that was never up are not known yet",
        "None",
        r"\[.*\]",
        when=conditions.has_ended,
    ),
    KnownDifference(
        r"end\.json/containers/.*/Networks/bridge/DNSNames",
        "the default bridge has no DNS; dockerd lists names there after a rename",
        "None",
        r"\[.*\]",
        when=earlier("rename"),
    ),
    KnownDifference(
        r"end\.json/containers//gen-(renamed|_\.)/.*/DNSNames/0",
        "a stopped container is shown by its new name at once; with dockerd after its next start",
        r"'gen-(renamed|_\.)'",
        r"'gen-[\w.]+'",
        when=conditions.has_ended & earlier("rename"),
    ),
    KnownDifference(
        r"end\.json/(rows|containers)/.*/Networks/.*/NetworkID",
        "a network that a stopped container is connected to is known before the next start",
        "'<id>'",
        "''",
        when=conditions.has_ended,
    ),
    KnownDifference(
        r".*/limits/Max open files",
        "a command in a container has its soft limit; with runc it may find the hard one in its place",
        dockerd=r"'(\d+) \1 files'",
        when=conditions.same_hard_limit,
    ),
    KnownDifference(
        r".*/cgroup/cpu/cpu\.cfs_quota_us",
        "beside a quota without end, a number of processors counts",
        r"'\d+'",
        "'-1'",
        when=earlier(r'--cpu-quota -1|"CpuQuota": -1') & earlier("--cpus |NanoCpus"),
    ),
    KnownDifference(
        rf"{_SEEN}/hosts/.*",
        "with --network host and --add-host, the names of the host's own file stay",
        r"'(m1|registry|localhost)'|\(absent\)",
        r"\(absent\)|'(localhost )?ip6-.*'",
        when=earlier('(--network |"NetworkMode": ")host', "--add-host|ExtraHosts"),
    ),
    KnownDifference(
        r"end\.json/rows/.*/Status",
        "a pause makes no container unhealthy",
        r"'.*\((healthy|health: starting)\)'",
        r"'.*\(unhealthy\)'",
        when=earlier("^pause |/pause|commit"),
    ),
    KnownDifference(
        r"end\.json/images/.*/Config/Labels", "no labels are an empty map, as with dockerd 26", "{}", "None", when=EXACT
    ),
    KnownDifference(
        r".*/files//.*",
        "a tmpfs has the same mode after a restart",
        r"'directory (700|1777) .*",
        r"'directory 755 .*",
        when=earlier("[Tt]mpfs") & earlier("^(re)?start |/(re)?start") & same_without(r"directory \d+"),
    ),
    KnownDifference(
        r".*/(HostPort|PublicPort)|(port|ps|container ls)\.out",
        "sequences that are played side by side share the free ports",
        r".*\b32[789]\d\d\b.*",
        r".*\b32[789]\d\d\b.*",
        when=same_without(r"\b32[789]\d\d\b"),
    ),
    KnownDifference(
        r".*/mounts/.*",
        "a tmpfs has the mode of the image's directory from the first moment on",
        r"'(r[ow],.* tmpfs r[ow].*),mode=\d+'",
        r"'r[ow],.* tmpfs r[ow].*'",
        when=same_without(r",mode=\d+"),
    ),
    KnownDifference(
        r"volume prune\.out|end\.json/events/volume  prune.*",
        "a volume that no container has used is not filled yet",
        r".*(Total reclaimed space: 0B|reclaimed=0).*",
        r".*(Total reclaimed space: |reclaimed=)[1-9].*",
        when=earlier("^create |/containers/create") & same_without(r"(space: |reclaimed=)[\w.]+"),
    ),
    KnownDifference(
        r"end\.json/events/image .* delete(/\d+)?",
        "the labels of an image are told with its removal, too",
        r"'\S+=.*'",
        "''",
        when=earlier("rmi|prune|DELETE /images"),
    ),
    KnownDifference(
        r"end\.json/containers/.*/State/Health/Status",
        "a pause is no failed check: a swarm would replace the container",
        r"'(starting|healthy)'",
        r"'unhealthy'",
        when=earlier("^pause |/pause|commit"),
    ),
    KnownDifference(
        r"end\.json/events/container .* die",
        "dockerd tells the end of a container without a time to stop again, if another signal finds nobody",
        r"\['exitCode=137 [^']*'\]",
        r"\[('exitCode=137 [^']*')(, \1)+\]",
        when=earlier("^(stop|restart) |/(stop|restart)")
        & on_values(lambda found: set(values(found)[0]) == set(values(found)[1])),
    ),
    KnownDifference(
        rf"{_SEEN}/links/br-<short-id>",
        "the kernel tells a moment late that a bridge without members has no carrier",
        r"'<(BROADCAST,MULTICAST,UP,LOWER_UP|NO-CARRIER,BROADCAST,MULTICAST,UP)> .*",
        r"'<(BROADCAST,MULTICAST,UP,LOWER_UP|NO-CARRIER,BROADCAST,MULTICAST,UP)> .*",
        when=same_without("NO-CARRIER,|,LOWER_UP"),
    ),
    KnownDifference(
        r"events\.out",
        "a container that can't be made does not end",
        r"(?!.*container destroy).*",
        r"(.*\n)?container destroy <id>(\n.*)?",
        when=conditions.same_lines_without("container destroy <id>"),
    ),
    KnownDifference(
        r"rmi\.out",
        "an image goes with its layers; now and then dockerd keeps a layer that nobody uses any more",
        r"(Untagged: \S+\n)*(Deleted: \(digest\)\n){2,}",
        r"(Untagged: \S+\n)*(Deleted: \(digest\)\n)+",
        when=conditions.same_lines_without(r"Deleted: \(digest\)"),
    ),
    KnownDifference(
        r"end\.json/(containers|rows)/.*/NetworkSettings/Networks/[^/]*",
        "a running container is on no network that it could not join",
        r"\(absent\)",
        r"{'Aliases': .*'DNSNames': \[.*'EndpointID': ''.*'NetworkID': ''}",
        when=earlier("network connect|/connect", refused=True),
    ),
    KnownDifference(
        r"end\.json/rows/.*/(Aliases|DNSNames|Links|DriverOpts)",
        "the list shows an endpoint as inspect does",
        dockerd="None",
        when=conditions.as_inspected,
    ),
    KnownDifference(
        r"(rmi|image prune)\.out",
        "a commit without changes makes no layer; dockerd's `cp` leaves empty mount points in the container",
        r"(.*\n)?[Dd]eleted: \(digest\)\n.*",
        r"(.*\n)?([Dd]eleted: \(digest\)\n){2,}.*",
        when=earlier("^cp ")
        & earlier("commit")
        & conditions.same_lines_without(r"[Dd]eleted: \(digest\)|Total reclaimed space: .*"),
    ),
    KnownDifference(
        rf"{_SEEN}/cgroup/memory/memory\.memsw\.limit_in_bytes",
        "the limit of swap is gone at once; with dockerd at the next start",
        "'9223372036854771712'",
        r"'\d+'",
        when=earlier("^update ", "--memory-swap -1"),
    ),
)


def after_failed_starts(count: int) -> tuple[KnownDifference, ...]:
    """For sequences in which so many starts of containers have failed."""
    return (
        KnownDifference(
            r"end\.json/events/(network .* (dis)?connect|volume .* (un)?mount)",
            "a start that fails may have joined its networks and mounted its volumes before",
            when=conditions.counts_differ_by_at_most(count),
        ),
        KnownDifference(
            r"events\.out",
            "a start that fails may have joined its networks and mounted its volumes before",
            r".*(network (dis)?connect|volume (un)?mount) .*",
            when=conditions.same_lines_without(r"(network (dis)?connect|volume (un)?mount|container detach) .*"),
        ),
        KnownDifference(
            r"end\.json/events/container .* detach",
            "the client of a start that fails sometimes hangs up before dockerd has closed the stream",
            r"\(absent\)",
            when=conditions.counts_differ_by_at_most(count),
        ),
    )


def after_failed_commits(count: int) -> tuple[KnownDifference, ...]:
    """For sequences in which so many commits have failed."""
    return (
        KnownDifference(
            r"end\.json/events/container .* (un)?pause",
            "a commit that fails does not pause the container",
            r"\(absent\)",
            when=conditions.counts_differ_by_at_most(2 * count),
        ),
        KnownDifference(
            r"end\.json/events/container .* (un)?pause",
            "a commit that fails does not pause the container; the docker CLI asks dockerd for it twice",
            r"\['[^']*'\]",
            r"\[('[^']*')(, \1){2,}\]",
            when=conditions.counts_differ_by_at_most(2 * count),
        ),
    )


def with_health_checks(commands: Collection[str]) -> tuple[KnownDifference, ...]:
    """For sequences that give containers these commands as health checks."""
    return (
        KnownDifference(
            r"end\.json/events/container .* exec_(create|start|die).*",
            "health checks have no exec events",
            r"\(absent\)",
            r".*execID=.*",
            when=conditions.only_execs_of(commands),
        ),
    )


def meant(found: Difference, more: tuple[KnownDifference, ...] = ()) -> KnownDifference | None:
    """The entry for a difference, if there is one; of several, an entry that explains what follows. `more`: entries for
    this sequence alone."""
    plain = _without_warnings(found)
    return max(
        (entry for entry in KNOWN_DIFFERENCES + more if entry.covers(plain)), key=lambda each: each.ends, default=None
    )


def _without_warnings(found: Difference) -> Difference:
    """Without the warnings that both engines give, and without all warnings beside a refusal: they explain nothing."""
    ours, theirs = (value.splitlines(keepends=True) for value in (found.shoald, found.dockerd))
    refused = "Error response from daemon" in found.shoald + found.dockerd
    messages = {*ours, *theirs} if refused else {*ours} & {*theirs}
    warnings = {line for line in messages if line.startswith("WARNING: ")}
    return replace(
        found,
        shoald="".join(line for line in ours if line not in warnings),
        dockerd="".join(line for line in theirs if line not in warnings),
    )


_SINCE_28 = re.compile("failed to set up container networking: |invalid pool request: |invalid network mode: ")


def same_words(found: Difference) -> bool:
    """Releases of dockerd begin the same errors with a capital, or not, or with some words more."""
    ours, theirs = (_SINCE_28.sub("", value).lower() for value in (found.shoald, found.dockerd))
    return found.place.endswith((".err", "/State/Error")) and ours == theirs
