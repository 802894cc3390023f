"""Checks the data path to other nodes, so that traffic avoids a dead host before the managers notice it."""
