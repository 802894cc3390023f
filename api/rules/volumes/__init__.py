"""Names, owners and backup settings of volumes. Pure."""
