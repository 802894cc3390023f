"""The only failure that gets a second try."""


class LimitExceeded(AssertionError):
    """A promised time limit, in a test that is too long to run alone. script/test then repeats its job alone.

    Check for other failures, such as lost data, before you raise it.
    """
