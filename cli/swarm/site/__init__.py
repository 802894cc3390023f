"""`shoal site`: the backup of the whole site, and its restore on new hosts."""
