"""What the certificate of a stack may do. Pure."""
