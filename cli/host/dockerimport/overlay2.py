"""Images and writable layers of dockerd's storage driver overlay2. Blocking."""

from collections.abc import Sequence
from pathlib import Path

from api.errors import ShoalError
from api.types.base import Api
from cli.host.dockerimport.files import check_path_component, each_of, hex_digits, names_in, read_content, read_line
from cli.host.dockerimport.layers import AROUND, Layer, Overlay2Layer, chain_ids
from cli.host.dockerimport.source import Image, Skipped
from worker.engine.images import documents
from worker.engine.images.model import parse_config
from worker.engine.images.reference import parse as parse_reference

DRIVER = "overlay2"


class _Repositories(Api, kw_only=True):
    repositories: dict[str, dict[str, str]] | None = None
    """By repository: ids by reference."""


class Overlay2:
    """Satisfies `dataroot.Store`."""

    def __init__(self, root: Path) -> None:
        self._records = root / "image" / DRIVER
        self._layers = root / DRIVER

    @property
    def there(self) -> bool:
        return self._records.is_dir()

    def images(self, left: list[Skipped]) -> Sequence[Image]:
        tags = self._read_tags(left)

        def read(name: str) -> Image:
            raw = read_content(self._records / "imagedb/content/sha256" / hex_digits(name))
            image = f"sha256:{name}"
            named = [parse_reference(tag).tagged().familiar() for tag in sorted(tags.get(image, []))]
            return Image(id=image, config=raw, diff_ids=tuple(parse_config(raw).rootfs.diff_ids), tags=named)

        return each_of("image", names_in(self._records / "imagedb/content/sha256"), read, left)

    def _read_tags(self, left: list[Skipped]) -> dict[str, list[str]]:
        """References by image, without those by digest."""
        tags: dict[str, list[str]] = {}
        try:
            named = documents.decode(
                read_content(self._records / "repositories.json"), _Repositories, "repositories.json"
            )
        except FileNotFoundError:
            return tags
        except (ShoalError, OSError) as error:
            left.append(Skipped("image", "repositories.json", f"failed to read the image names: {error}", damaged=True))
            return tags
        for ids in (named.repositories or {}).values():
            for reference, image in ids.items():
                if "@" not in reference:
                    tags.setdefault(image, []).append(reference)
        return tags

    def layers(self, image: Image) -> list[Layer]:
        layers: list[Layer] = []
        for chain in chain_ids(image.diff_ids):
            record = self._records / "layerdb/sha256" / hex_digits(chain.removeprefix("sha256:"))
            layers.append(Overlay2Layer(record / AROUND, self._layer_directory(read_line(record / "cache-id"))))
        return layers

    def upper(self, container: str) -> Path:
        return self._layer_directory(read_line(self._records / "layerdb/mounts" / hex_digits(container) / "mount-id"))

    def _layer_directory(self, name: str) -> Path:
        return self._layers / check_path_component(name) / "diff"
