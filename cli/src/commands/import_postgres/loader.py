"""Runs a step of `muster import postgres`. Its modules and its request, which has a password, arrive on standard input."""
import json
import sys
import types

message = json.loads(sys.stdin.readline())
package = sys.modules["muster_import"] = types.ModuleType("muster_import")
for name, text in message["modules"]:
    module = sys.modules[f"muster_import.{name}"] = types.ModuleType(f"muster_import.{name}")
    module.__package__ = package.__name__
    exec(compile(text, f"{name}.py", "exec"), vars(module))  # noqa: S102 - the code is the CLI's own
    setattr(package, name, module)
package.main.main(message["request"])
