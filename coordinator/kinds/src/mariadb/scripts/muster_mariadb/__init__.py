"""Supervises one MariaDB server. Start reading at `member`.

`admission`, `election`, `pressure` and `state` make the decisions, and do no I/O.
Import only at the top of a module: an update replaces these files before it stops the process.
"""
