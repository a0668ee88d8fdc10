"""The entry point. Stored commands and actions name this path."""
import sys

from muster_mariadb.commands import main

main(*sys.argv[1:])
