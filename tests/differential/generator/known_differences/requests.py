"""Where the two engines differ on purpose if a program sends requests itself. The docker CLI fills in more fields, and
checks them: its own sequences are not excused by this list."""

from tests.differential.generator.known_differences import conditions
from tests.differential.generator.known_differences.conditions import command_has, earlier
from tests.differential.generator.known_differences.entry import EXACT, KnownDifference
from tests.differential.generator.known_differences.refusals import TAKEN

_NO_PERMISSIONS = earlier(r'"PathInContainer": "[^"]*"(, "CgroupPermissions": "")?}')
_INVALID = {
    "SizeBytes and Mode must be": '"(SizeBytes|Mode)": -',
    "soft limit must be less": r'"Soft": 200, "Hard": 100|"Soft": [1-9]\d*}|"Soft": -1, "Hard": \d',
    "invalid ulimit type": r'"Name": "nope"|"Ulimits": \[{}',
    "invalid user namespace mode": '"UsernsMode": "(?!host"|")',
    "invalid device cgroup rule": r'"DeviceCgroupRules": \["x?"',
    "destination can't be '/'": '"/": {|"Target": "/"',
    "mount path must be absolute": r'"(Volumes|Tmpfs)": {"[^/]|"Volumes": {"/data:|"Target": "[^/]|'
    r'"Binds": \[(""|null)',
    "is not a height and a width": r'"ConsoleSize": \[(-|\d+\]|\d+, \d+, )',
    "opening seccomp profile failed": r'"seccomp={}?"',
    "in a port binding": r'"HostIp": "x"|"HostPort": "x"|: \[null\]',
    "No image specified": '"Image": (""|null)',
    "is not a device with a limit above": r'"Blkio\w+": \[{}',
    "is not a valid IP address": r'"Dns": \["x?"',
    "mac-address and the network mode": '"MacAddress": "[^"].*"NetworkMode"|"NetworkMode".*"MacAddress": "[^"]',
}
"""shoald's errors, each with the input that it is right for."""
REQUESTED: tuple[KnownDifference, ...] = (
    *(
        KnownDifference(
            r"create\.err",
            "refused at once, not by the start",
            f".*{error}.*",
            rf"{TAKEN}|.*(EndpointsConfig is nil|no command|No such image|invalid|config cannot be empty).*",
            when=command_has(request),
            ends=True,
        )
        for error, request in _INVALID.items()
    ),
    KnownDifference(
        r"GET .*/GraphDriver/Data.*",
        "where an engine keeps its layers is its own affair",
        r"'(:?<data>/(containers|layers)/<id>/\w+)+'|\(absent\)",
        r"'(:?<data>/overlay2/<id>(-init)?/\w+)+'|'<id>'|\(absent\)",
        when=EXACT,
    ),
    KnownDifference(
        r"GET .*/HostConfig/Runtime",
        "the runtime is crun, and there is no choice of another",
        "'crun'",
        "'runc'",
        when=EXACT,
    ),
    KnownDifference(
        r"GET networks.*/com\.docker\.network\.bridge\.name",
        "the link has a name of its own",
        "'shoal0'",
        "'docker0'",
        when=EXACT,
    ),
    KnownDifference(
        r"GET networks.*/IPAM/Config/\d/Gateway",
        "an address that the engine has chosen for the bridge is shown, too",
        dockerd=r"\(absent\)",
        when=conditions.gateway_in_subnet,
    ),
    KnownDifference(
        r"(network |volume )?create\.err",
        "the text names the field of a wrong type",
        r".*invalid request body: .*",
        r".*invalid JSON: .*",
        when=conditions.same_field,
    ),
    KnownDifference(r".*\.code", "a mistake of the client's is told as such", "400|403|404|409", "500", when=EXACT),
    KnownDifference(r"GET .*", "an empty list or map is no null", r"\[\]|{}|\[\]\n", r"None|null\n", when=EXACT),
    KnownDifference(r"GET .*/SizeRw", "a size is told, also if it is 0", "0", r"\(absent\)", when=EXACT),
    KnownDifference(
        r"(update|exec)\.json/Warnings", "an empty list is no null", r"\[\]", r"None|\(absent\)", when=EXACT
    ),
    KnownDifference(
        r"create\.err",
        "a network without settings is joined with the usual ones",
        TAKEN,
        ".*EndpointsConfig is nil.*",
        when=command_has(r'"EndpointsConfig": {"[^"]*": null'),
        ends=True,
    ),
    KnownDifference(
        r"create\.err",
        "a container's hardware address goes to its first network, whichever the network mode names",
        TAKEN,
        ".*unable to migrate container-wide MAC address.*",
        when=command_has('"MacAddress": "[^"]', "EndpointsConfig"),
        ends=True,
    ),
    KnownDifference(
        r"end\.json/containers/.*/Config/Volumes/.*",
        "a path is kept without a slash at its end",
        when=conditions.same_paths,
    ),
    KnownDifference(
        r"create\.err",
        "an address of a host after `=`, and a range of ports, are understood as the docker CLI's",
        TAKEN,
        r".*(bad format for add-host: \"h=|invalid port specification: \"\d+-\d+\").*",
        when=command_has(r'"h=|"\d+-\d+/'),
        ends=True,
    ),
    KnownDifference(
        r"start\.err",
        "a device without a word on its use can be used",
        TAKEN,
        r".*device access at \d+ field cannot be empty.*",
        when=_NO_PERMISSIONS,
        ends=True,
    ),
    KnownDifference(
        r"start\.err",
        "the text says what the missing file is for",
        r".*error gathering device information .*",
        r".*: stat /nosuch: .*",
        when=earlier('"Path(OnHost)?": "/nosuch"'),
    ),
    KnownDifference(
        r"network create\.err",
        "the text names the field",
        r".*more than one subnet of a kind.*",
        r".*Pool overlaps with other one.*",
        when=command_has('"Subnet".*"Subnet"'),
    ),
    KnownDifference(
        r"network create\.err",
        "there is no such scope",
        r".*invalid Scope .*",
        TAKEN,
        when=command_has('"Scope": "(?!local"|swarm"|")'),
        ends=True,
    ),
    KnownDifference(
        r"create\.err",
        "what has no effect is told",
        r"(.*WARNING: HostConfig\.Cgroup has no effect.*)",
        TAKEN,
        when=command_has('"Cgroup": "[^"]'),
        ends=True,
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
        when=_NO_PERMISSIONS,
    ),
    KnownDifference(
        r"(volume create|end|left|GET volumes.*)\.json/(.*/)?(Labels|Options)",
        "no labels are none",
        "None",
        "{}",
        when=EXACT,
    ),
    KnownDifference(
        r"end\.json/containers/.*/(Devices|PortBindings(/.*)?|Links|Healthcheck/Test)",
        "an empty list or map is no null",
        r"\[\]|{}",
        r"None|\(absent\)",
        when=EXACT,
    ),
    KnownDifference(
        r"end\.json/containers/.*/Config/Healthcheck", "an empty health check is none", r"\(absent\)", "{}", when=EXACT
    ),
)
