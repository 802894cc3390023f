"""Limits for images and archives from outside, all in this place. Bytes unless the name says otherwise."""

CHUNK = 1 << 20
"""Read and write size of all streams."""

CONFIG_MAX = 8 << 20
"""Image configuration JSON."""
MANIFEST_MAX = 4 << 20
"""Registry manifest or index."""
LAYERS_MAX = 499
"""Layers of an image. The kernel stacks 500 in an overlay, and containers get a layer above the image's."""

MEMBERS_MAX = 5_000_000
"""Members of an archive (a layer, a build's context, an archive of images), extension headers included."""
UNPACKED_MAX = 4 << 40
"""Total size of an archive's files. The archive is refused at the header beyond the limit, before any byte of that file
is written."""
HOLES_MAX = 1 << 30
"""Total size of the holes in an archive's sparse files. They are written as zeros, and cost the sender nothing."""
TRAILING_MAX = 1 << 30
"""Padding after the end of a layer's archive. The padding counts for the layer's digest."""
DIRECTORY_NAMES_MAX = 256 << 20
"""Total length of an archive's directory paths, kept in memory until the archive's end."""
ARCHIVE_MEMBERS_MAX = 100_000
"""Members of an archive of images. Their names are kept in memory."""
PATH_MAX = 4096
"""Length of a member's path or link target."""
PAX_MAX = 1 << 20
"""A PAX or GNU long-name header."""
METADATA_MEMBER_MAX = CONFIG_MAX
"""A JSON member of an image archive, read into memory."""
METADATA_MAX = 256 << 20
"""All JSON members of an image archive together, each as often as the archive refers to it."""
STATEMENTS_MAX = 64 << 20
"""All statements about an image that are kept when the image comes; a push reads them into memory."""
CACHED_IMAGES_MAX = 10_000
"""Images in a build cache: one for each step."""
TAGS_MAX = 100_000
"""Tags of a repository."""
PAGES_MAX = 1_000
"""Pages of a list in a registry."""
UNREAD_MAX = 256 << 20
"""The rest of a refused body is read up to this size, so its sender hears the reason."""
ZSTD_WINDOW_LOG_MAX = 27
"""A single zstd frame may need 2 ** 27 bytes of memory, which is 128 MiB."""

UNPACKS_PARALLEL = 2
ARRIVING_PARALLEL = 2
"""Layers that are unpacked while they arrive. These unpackers wait for the network, so they are not the others."""
ARRIVING_MIN = 4 << 20
"""Smaller layers are unpacked quickly once they are here."""

assert MANIFEST_MAX <= CONFIG_MAX
assert PATH_MAX < PAX_MAX
