"""A plugin for pytest that restores two names which zk-shell uses, and which Python has removed."""

import re
import sys
import unittest

# zk-shell uses only its `error`.
sys.modules["sre_constants"] = re
unittest.TestCase.assertEquals = unittest.TestCase.assertEqual
