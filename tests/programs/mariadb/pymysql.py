"""Takes the place of PyMySQL, so that the tests need no package and can reach no server."""


class Error(Exception):
    pass


class ProgrammingError(Error):
    pass


def connect(**_):
    raise Error(2003, "connection refused")
