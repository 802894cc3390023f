"""Name resolution for containers: the embedded DNS, and the containers' files in /etc."""
