"""Runs the test modules named in the arguments, and prints the totals that tests/run counts."""
import unittest

result = unittest.main(module=None, verbosity=2, exit=False).result
# A test counts once, however many of its subtests fail.
failed = len({getattr(test, "test_case", test).id() for test, _ in result.failures + result.errors})
skipped = len(result.skipped)
print(f"{max(result.testsRun - failed - skipped, 0)} passed, {failed} failed, {skipped} skipped")
raise SystemExit(not result.wasSuccessful())
