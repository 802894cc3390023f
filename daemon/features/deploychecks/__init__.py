"""What a deployment looks at on the hosts: their used ports before it, and the responses of its routes after it."""
