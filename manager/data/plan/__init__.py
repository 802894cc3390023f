"""What a deployment does to the data of a stack. `admit.py` has the one function that others call."""
