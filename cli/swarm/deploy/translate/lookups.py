"""What a deployment learns about images from the manager and from registries."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import cast
from urllib.parse import quote

from api.client.client import Client
from api.errors import NotFound, ShoalError
from api.types.auth import LIMIT_REACHED
from api.types.distribution import Distribution, ImageVolumes
from api.types.image import ImageBrief
from api.types.swarm import ServiceSpec
from api.types.volumeviews import Images
from cli.swarm.common.logins import auth_header
from cli.swarm.deploy.model import pinned_image


class ImageLookups:
    """Asks each question once, also if it was refused: services share images, and registries limit requests.

    Make it after the deployment's builds, which change the manager's images.
    """

    def __init__(self, client: Client, answers: dict[tuple[str, str], object] | None = None) -> None:
        self.client = client
        self._answers = answers if answers is not None else {}

    @contextmanager
    def for_thread(self) -> Iterator[ImageLookups]:
        """With the same answers, and a connection of its own."""
        client = Client(self.client.target, version=self.client.version, transport=self.client.transport)
        try:
            yield ImageLookups(client, self._answers)
        finally:
            client.disconnect()

    def find_local_image(self, name: str) -> ImageBrief | None:
        """The manager's image."""
        return self.ask_once("local", name, lambda: local_image(self.client, name))

    def prefetch_local_images(self, names: Iterable[str]) -> None:
        """In one round trip."""
        reads = [partial(self.find_local_image, name) for name in dict.fromkeys(names)]
        with self.client.read_ahead(reads), suppress(ShoalError):  # whoever needs that image gets the error
            for read in reads:
                read()

    def resolve_digest(self, name: str) -> str:
        """What a name stands for in its registry. Raises ShoalError."""

        def ask() -> Distribution:
            return self.client.get(_distribution_path(name, "json"), Distribution, auth_header(name), digestonly=True)

        return self.ask_once("digest", name, ask).descriptor.digest

    def fetch_instructions(self, spec: ServiceSpec) -> ImageVolumes:
        """The `VOLUME` and `HEALTHCHECK` of a pinned spec's image. Raises ShoalError."""
        name = spec.task_template.container_spec.image
        if (local := self.find_local_image(pinned_image(spec))) is not None:
            return ImageVolumes.of(local.config)
        if isinstance(refusal := self._answers.get(("digest", name)), ShoalError):
            raise refusal
        return self.ask_once(
            "volumes",
            name,
            lambda: self.client.get(_distribution_path(name, "volumes"), ImageVolumes, auth_header(name)),
        )

    def is_on_a_node(self, image: str) -> bool:
        """Whether a node has the image. Raises ShoalError."""
        request = Images(images=[image])
        return not self.ask_once(
            "missing", image, lambda: self.client.post("/swarm/missing-images", Images, request)
        ).images

    def is_limited(self, name: str) -> bool:
        """Whether a registry's limit has refused a question about an image."""
        return bool(self._find_limited(name))

    def forget_limit(self, name: str) -> None:
        """Allow the questions of `is_limited` again."""
        for key in self._find_limited(name):
            del self._answers[key]

    def _find_limited(self, name: str) -> list[tuple[str, str]]:
        return [
            key
            for key, answer in self._answers.items()
            if isinstance(answer, ShoalError)
            and LIMIT_REACHED in answer.message
            and name in (key[1], key[1].partition("@")[0])
        ]

    def ask_once[T](self, question: str, name: str, ask: Callable[[], T]) -> T:
        """The result or the error of the first `ask` for this question about this name."""
        key = (question, name)
        if key not in self._answers:
            try:
                self._answers[key] = ask()
            except ShoalError as error:
                self._answers[key] = error
        answer = self._answers[key]
        if isinstance(answer, ShoalError):
            raise answer
        return cast(T, answer)


def local_image(client: Client, name: str) -> ImageBrief | None:
    try:
        return client.get(f"/images/{quote(name, safe='/:')}/json", ImageBrief)
    except NotFound:
        return None


def _distribution_path(name: str, part: str) -> str:
    return f"/distribution/{quote(name, safe='/:@')}/{part}"
