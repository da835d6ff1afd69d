"""Loads the plugins of the repository."""

import importlib.util
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]


def load(directory: str) -> Any:
    """Returns the module `plugin.py` of a directory."""
    spec = importlib.util.spec_from_file_location(directory, ROOT / directory / "plugin.py")
    assert spec and spec.loader
    module = sys.modules[directory] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
