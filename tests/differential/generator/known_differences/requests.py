"""Where the two engines differ on purpose if a program sends requests itself. The docker CLI fills in more fields, and
checks them: its own sequences are not excused by this list."""

from __future__ import annotations

from tests.differential.generator.known_differences import conditions
from tests.differential.generator.known_differences.entry import KnownDifference

REQUESTED: tuple[KnownDifference, ...] = (
    KnownDifference(r"GET .*/GraphDriver/Data.*", "where an engine keeps its layers is its own affair"),
    KnownDifference(r"GET .*/HostConfig/Runtime", "the runtime is crun, and there is no choice of another"),
    KnownDifference(r"GET networks.*/com\.docker\.network\.bridge\.name", "the link has a name of its own", "'shoal0'"),
    KnownDifference(
        r"GET networks.*/IPAM/Config/\d/Gateway",
        "an address that the engine has chosen for the bridge is shown, too",
        dockerd=r"\(absent\)",
    ),
    KnownDifference(
        r"(network |volume )?create\.err",
        "the text names the field of a wrong type",
        r".*invalid request body: .*",
        r".*invalid JSON: .*",
    ),
    KnownDifference(r".*\.code", "a mistake of the client's is told as such", r"4\d\d", "500"),
    KnownDifference(r"GET .*", "an empty list or map is no null", r"\[\]|{}|\[\]\n", r"None|null\n"),
    KnownDifference(r"GET .*/SizeRw", "a size is told, also if it is 0", "0", r"\(absent\)"),
    KnownDifference(r"(update|exec)\.json/Warnings", "an empty list is no null", r"\[\]", r"None|\(absent\)"),
    KnownDifference(
        r"create\.err",
        "refused at once, not by the start",
        r".*(SizeBytes and Mode must be|soft limit must be less|invalid user namespace mode|invalid device cgroup rule|"
        r"destination can't be '/'|mount path must be absolute|is not a height and a width|invalid ulimit type|"
        r"opening seccomp profile failed|in a port binding|No image specified|is no device with a limit above|"
        r"is not a valid IP address|mac-address and the network mode).*",
        ends=True,
    ),
    KnownDifference(
        r"create\.err",
        "a network without settings is joined with the usual ones",
        dockerd=".*EndpointsConfig is nil.*",
        ends=True,
    ),
    KnownDifference(
        r"create\.err",
        "a container's hardware address goes to its first network, whichever the network mode names",
        dockerd=".*unable to migrate container-wide MAC address.*",
        ends=True,
    ),
    KnownDifference(r"end\.json/containers/.*/Config/Volumes/.*", "a path is kept without a slash at its end"),
    KnownDifference(
        r"create\.err",
        "an address of a host after `=`, and a range of ports, are understood as the docker CLI's",
        dockerd=r".*(bad format for add-host: \"h=|invalid port specification: \"\d+-\d+\").*",
        ends=True,
    ),
    KnownDifference(
        r"start\.err",
        "a device without a word on its use can be used",
        dockerd=r".*device access at \d+ field cannot be empty.*",
        ends=True,
    ),
    KnownDifference(
        r"start\.err",
        "the text says what the missing file is for",
        r".*error gathering device information .*",
        r".*: stat /nosuch: .*",
    ),
    KnownDifference(
        r"network create\.err",
        "the text names the field",
        r".*more than one subnet of a kind.*",
        r".*Pool overlaps with other one.*",
    ),
    KnownDifference(r"network create\.err", "there is no such scope", r".*invalid Scope .*", ends=True),
    KnownDifference(
        r"create\.err", "what has no effect is told", r"(.*WARNING: HostConfig\.Cgroup has no effect.*)", ends=True
    ),
    KnownDifference(
        r"end\.json/containers/.*/(ExposedPorts|PortBindings)/.*",
        "a port is kept with its protocol, and each of a range by itself",
        when=conditions.same_ports,
    ),
    KnownDifference(
        r"end\.json/containers/.*/Devices/\d+/CgroupPermissions",
        "a device without a word on its use can be used",
        "'rwm'",
        "''",
    ),
    KnownDifference(
        r"(volume create|end|left|GET volumes.*)\.json/(.*/)?(Labels|Options)", "no labels are none", "None", "{}"
    ),
    KnownDifference(
        r"end\.json/containers/.*/(Devices|PortBindings(/.*)?|Links|Healthcheck/Test)",
        "an empty list or map is no null",
        r"\[\]|{}",
        r"None|\(absent\)",
    ),
    KnownDifference(
        r"end\.json/containers/.*/Config/Healthcheck", "an empty health check is none", r"\(absent\)", "{}"
    ),
)
