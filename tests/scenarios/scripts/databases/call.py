"""Calls MODULE.FUNCTION of this directory, and prints its result as JSON. The scenario `database-work` sets the environment."""

import importlib
import json
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "console"))
module, function = sys.argv[1].split(".")
print(json.dumps(getattr(importlib.import_module(module), function)()))
