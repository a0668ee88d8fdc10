"""The command line. Commands other than `serve` and `execute` print JSON: their result, or {"error": ...} with exit code 1."""
import json
import sys
import traceback

from . import daemon
from .config import Config
from .errors import Failure, as_failure


def run_command(name: str, arguments: list[str]) -> object:
    # Only the platform's container needs these modules.
    from . import images, inventory, platform

    commands = {**images.COMMANDS, **inventory.COMMANDS, **platform.COMMANDS}
    if name not in commands:
        raise Failure("unknown-command", f"muster-backup has no command `{name}`", f"its commands are {', '.join(commands)}")
    return commands[name](Config.read(), arguments)


def main(name: str = "", *arguments: str) -> int:
    if name == "serve":
        daemon.serve(Config.read())
    elif name == "execute":
        daemon.execute(json.loads(arguments[0]))
    else:
        try:
            print(json.dumps(run_command(name, list(arguments))))
        except Exception as error:  # noqa: BLE001 - reported to the caller
            if not isinstance(error, Failure):
                traceback.print_exc()
            print(json.dumps({"error": as_failure(error).to_json()}))
            return 1
    return 0


sys.exit(main(*sys.argv[1:]))
