"""The control API: validates users' requests and writes them to the store; answers reads from the store."""
