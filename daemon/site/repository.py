"""The site's snapshots in a restic repository. Each has the file `state` and the directory `blobs`.

They lack the tag of the volumes' snapshots, so the lists and the retention of the two kinds never meet.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from api.rules.volumes.backups import format_retention_flags
from base.clock import parse_time
from base.text import parse_whole_number
from manager.site.snapshots import SiteSnapshot
from worker.volumes.restic import DAMAGED, FAILED, SITE_TAG, ListedSnapshot, Restic, decoded_output

TAG: Final = SITE_TAG
STATE: Final = "state"
BLOBS: Final = "blobs"


class SiteRepository(Restic):
    async def save(self, directory: Path, facts: SiteSnapshot) -> str:
        """Returns the ID of the new snapshot."""
        tags = [TAG, f"owner={facts.owner}", f"key={facts.key}", f"term={facts.term}", f"services={facts.services}"]
        tags += [f"after={ancestor}" for ancestor in facts.ancestors]
        options = ["--json", "--quiet", "--force", "--host=site", f"--tag={','.join(tags)}"]
        return await self._make_snapshot(TAG, [*options, "--", STATE, BLOBS], directory)

    async def site_snapshots(self) -> list[SiteSnapshot]:
        """Of all swarms, the oldest first."""
        return sorted(map(_to_site_snapshot, await self._list(TAG)), key=lambda snapshot: snapshot.time)

    async def newest_time(self, owner: str) -> int:
        """Of that swarm's snapshots, of the site or of a volume; 0 without any."""
        data = await self._run_command(["snapshots", "--json", "--no-lock", f"--tag=owner={owner}"])
        return max((parse_time(listed.time) for listed in decoded_output(data, list[ListedSnapshot])), default=0)

    async def count_packs(self) -> int:
        return len((await self._run_command(["list", "--quiet", "--no-lock", "packs"])).splitlines())

    async def sealed_state(self, snapshot: str) -> bytes:
        """Past restic's cache, so that a check reads the storage."""
        return await self._run_command(["dump", "--quiet", "--no-lock", "--no-cache", "--", snapshot, f"/{STATE}"])

    async def download_blobs(self, snapshot: str, directory: Path) -> Path:
        await self.restore(snapshot, [BLOBS], directory)
        return directory / BLOBS

    async def forget_site(self, owner: str, keep: Mapping[str, int]) -> None:
        """Only this swarm's own snapshots: those of a swarm from which it was restored stay."""
        rules = format_retention_flags(keep)
        if rules:
            await self._run_command(
                ["forget", "--quiet", "--prune", "--group-by=host", f"--tag={TAG},owner={owner}", *rules]
            )

    async def remove(self, snapshots: Sequence[str]) -> None:
        if snapshots:
            await self._run_command(["forget", "--quiet", "--prune", "--", *snapshots])


def _to_site_snapshot(listed: ListedSnapshot) -> SiteSnapshot:
    pairs = [tag.partition("=")[::2] for tag in listed.tags]
    return SiteSnapshot(
        id=listed.id[:8],
        time=parse_time(listed.time),
        owner=dict(pairs).get("owner", ""),
        key=dict(pairs).get("key", ""),
        ancestors=tuple(value for name, value in pairs if name == "after"),
        stated_term=parse_whole_number(dict(pairs).get("term", "")),
        services=parse_whole_number(dict(pairs).get("services", "")),
        failed=TAG + FAILED in listed.tags,
        damaged=DAMAGED in listed.tags,
    )
