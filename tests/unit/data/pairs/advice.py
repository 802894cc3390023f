"""Does what a refusal says, word for word. Advice that this module does not know fails the test."""

import csv
import itertools
import posixpath
import re
import shlex
from dataclasses import replace

from tests.unit.data.pairs.grammar import DATA_NODE, EXTERNAL, NAMED

BY_HAND = (
    "Start that node",
    "copy the directory",
    "If it is only a cache",
    "If the files are a cache",
    "If it only reads",
    "migrate the files",
    "Copy its directories",
    "Among several copies",
    "For a path on shared storage",
    "To move the data of a new or renamed service",
    "deploy the earlier version",
    "To replace that service",
    "To update that service",
    "For data of its own",
    "For a volume per replica",
    "move the files into a volume",
    "docker service update --label-add shoal.share",
    "copy the files on each node",
    "The refusal then has the commands",
    "Constraints or directories keep both",
)
"""Advice that no file of the grammar can express."""


def sentences_of(refusal):
    """Those that tell the user what to do."""
    return [*refusal.text.split(". ")[1:], *(part for remedy in refusal.remedies for part in remedy.split(". "))]


def followed(sentence, refusal, site, file, deployed):
    """Returns the file to deploy next, and may change the site. None for advice that needs work by hand.

    `deployed`: the file that was deployed last.
    """
    if any(text in sentence for text in BY_HAND):
        return None
    is_about_web = refusal.text.startswith(f"{file.stack}_web:")
    if match := re.search(r'give the volume name: "?([^" ]+)', sentence):
        return _mounting(file, refusal, NAMED + match[1], is_about_web)
    if match := re.search(r'mount an external volume with name: "?([^" ]+)', sentence):
        return _mounting(file, refusal, EXTERNAL + match[1], is_about_web)
    if match := re.search(r"mount (directory|volume) (\S+) (at \S+ )?again", sentence):
        return _mounting(file, refusal, match[2] if match[1] == "directory" else NAMED + match[2], is_about_web)
    if match := re.search(r"mount the volume (?:without a subpath|with subpath: (\S+))", sentence):
        return replace(file, subpath=match[1] or "")
    if match := re.search(r"mount a volume with a new name at (\S+)", sentence):
        if is_about_web:
            return replace(file, second_service="fresh")
        return (
            replace(file, second_mount="fresh")
            if match[1] == "/logs"
            else replace(file, source="fresh", target=match[1])
        )
    if "without another node or more replicas" in sentence:
        return replace(file, node=deployed.node, replicas=deployed.replicas)
    if "this file is outdated" in sentence:
        return deployed
    if "one replica" in sentence:
        return replace(file, replicas=1)
    if "shoal.share-volumes" in sentence:
        return replace(file, declares_sharing=True)
    if "Constrain the service to that node" in sentence:
        return replace(file, node=DATA_NODE)
    if "Change deploy.placement.constraints" in sentence:
        return replace(file, node=DATA_NODE)
    if "set the label shoal.volumes: move" in sentence:
        return replace(file, labels="move")
    if "To bring the volumes together" in sentence:
        for command in sentence.partition(": ")[2].split(" && "):
            run(command, site)
        return file
    if "shoal.sock volume create" in sentence:
        site.create_external_volumes(file)
        return file
    raise AssertionError(f"unknown advice: {sentence}")


def run(command, site):
    """Runs a printed command. Returns the refusals."""
    match shlex.split(command, comments=True):
        case ["shoal", "scale", *counts]:
            return site.scale_services({name: int(count) for name, count in (text.split("=") for text in counts)})
        case ["docker", "service", "create", *words]:
            options = list(itertools.pairwise(words))
            node = dict(options)["--constraint"].removeprefix("node.id==")
            mounts = [next(csv.reader([value])) for option, value in options if option == "--mount"]
            mounts = [dict(field.partition("=")[::2] for field in fields) for fields in mounts]
            places = {mount["target"]: mount["source"] for mount in mounts}
            program = " ".join(words[words.index("busybox") + 1 :])
            source, destination = re.search(r"cp -a /old/(\S*) /new/(\S*)", program).groups()
            paths = posixpath.normpath(source), posixpath.normpath(destination)
            site.copy_files(node, (places["/old"], paths[0]), (places["/new"], paths[1]))
        case ["docker", "service", "update", "-d", "--label-add", label, name]:
            site.add_label(name, *label.split("="))
        case ["shoal", "volume", "move", name, node]:
            site.move_service(name, node)
        case ["mkdir", "-p", _]:
            pass
        case _:
            raise AssertionError(f"unknown command: {command}")
    return []


def _mounting(file, refusal, source, is_about_web):
    """The file with another source for the mount that the refusal is about."""
    if is_about_web:
        return replace(file, second_service=source)
    mounts = [mount for mount in file.mounts_of(file.name) if file.place_of(mount) == refusal.place]
    if match := re.search(r"To keep the data, mount .* at (/[^ ,]+)", refusal.text):
        target = match[1]
    else:
        target = mounts[0].target
    if target == "/logs":
        return replace(file, second_mount=source)
    return replace(file, source=source, target=target, is_writable=True)
