"""Runs the test modules named in the arguments, and prints the totals that tests/run counts."""
import unittest

result = unittest.main(module=None, verbosity=2, exit=False).result
failed, skipped = len(result.failures) + len(result.errors), len(result.skipped)
print(f"{result.testsRun - failed - skipped} passed, {failed} failed, {skipped} skipped")
raise SystemExit(not result.wasSuccessful())
