"""The everyday commands for deployed stacks: `ls`, `ps`, `scale`, `restart` and `rm`."""
