"""Where the two engines differ on purpose. A status has the text of its error after it."""

import re

from tests.differential.compare import Difference
from tests.differential.generator.known_differences.conditions import command_has, earlier
from tests.differential.generator.known_differences.entry import Condition, KnownDifference

_JOINING = r"POST (containers (re)?start|networks connect)\.status"


def _is_overlay(network: str, found: Difference) -> bool:
    return any(f'"Name": "{network}"' in command and '"overlay"' in command for command in found.commands)


def _is_listed_by_own_reference(found: Difference) -> bool:
    wanted = re.search(r"<network (\w+) \w+>", found.commands[-1])
    ours, theirs = (set(re.findall(r"\w+", names)) for names in (found.shoald, found.dockerd))
    if wanted is None or not _is_overlay(wanted[1], found) or not theirs < ours:
        return False
    return all(
        any(f"?name={name} " in command and wanted[0] in command for command in found.commands)
        for name in ours - theirs
    )


def _was_connected_to_overlay(found: Difference) -> bool:
    _, _, container, _, network, _ = found.place.split("/")
    connect = re.compile(rf"<network {network} \w+>/connect .*<container {container} ")
    return _is_overlay(network, found) and any(map(connect.search, found.commands))


ACCEPTED: tuple[KnownDifference, ...] = (
    KnownDifference(
        r"GET nodes membership\.json",
        "dockerd lists its members as pending, and none as accepted",
        r"\[('m1')?\]",
        r"\[('m1')?\]",
        when=command_has("membership"),
    ),
    KnownDifference(
        r"GET containers json since\.status",
        "dockerd takes no prefix of an ID in this filter",
        "200 ",
        r"404 No such container: (<\w+ (short|prefix)>|/\w+)",
        when=command_has("since"),
    ),
    KnownDifference(
        r"POST containers create\.status",
        "the ID of the network `host` is refused at once, not by the start",
        "400 .*must be created in host network mode",
        "201 ",
        when=command_has("<network host (id|short|prefix)>"),
        ends=True,
    ),
    KnownDifference(
        r"GET survey\.json/containers/\w+/networks/nETWORK_X\d/address",
        "dockerd forgets the requested address when a start fails because the network does not exist",
        r"'10\.77\.\d\.1\d\d'",
        "''",
        when=earlier("/(re)?start"),
    ),
    KnownDifference(
        r"GET containers json network\.json",
        "a container that has not joined its overlay yet is found by the reference that it was created with",
        r"\[('/Container_x\d',? ?)+\]",
        r"\[('/Container_x\d',? ?)*\]",
        when=Condition(_is_listed_by_own_reference, checks_values=True),
    ),
    KnownDifference(
        r"GET survey\.json/containers/\w+/networks/Network_x\d/(aliases|address)",
        "connecting a stopped container to its overlay again adds settings; dockerd drops those that are not repeated",
        r"\[('\w+',? ?)+\]|'10\.77\.\d\.1\d\d'",
        r"\[('\w+')?\]|''",
        when=Condition(_was_connected_to_overlay),
    ),
    KnownDifference(
        r"POST networks connect\.status",
        "an overlay that is not attachable is refused at once, not by the start",
        "403 .*not manually attachable",
        "200 ",
        when=earlier('"Attachable": false'),
        ends=True,
    ),
    KnownDifference(
        r"POST networks connect\.status",
        "a network beside `none` is refused at once, not by the start",
        r"400 .*one of the networks in private \(none\) mode",
        "200 ",
        when=earlier("<network none "),
        ends=True,
    ),
    KnownDifference(
        _JOINING,
        "dockerd needs the network of a container's mode on the node, even if the container is only on others",
        r"20[04] ",
        r"(404|500) .*could not find a network matching network mode .*",
        when=earlier(r'"Driver": "overlay"|"NetworkMode": "<network \w+ case>"'),
        ends=True,
    ),
)
