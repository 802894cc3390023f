"""Build caches outside this host (`--cache-from`, `--cache-to`): in registries, directories and GitHub Actions."""
