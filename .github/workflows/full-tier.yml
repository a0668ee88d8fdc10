# Runs `tests/run --all` every week: docs/development/testing.md.
name: full-tier

on:
  schedule:
    - cron: "17 1 * * 6"
  workflow_dispatch:

permissions:
  contents: read

concurrency: full-tier

jobs:
  shard:
    # Without a self-hosted runner, the jobs would wait for a day and then fail.
    if: vars.FULL_TIER_RUNNER == 'true'
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4, 5, 6]
    # Emulated hosts use the machine's Debian packages, and need root.
    runs-on: [self-hosted, linux, x64]
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          # Upgrade scenarios build the earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - run: tests/run --all --shard ${{ matrix.part }}/${{ strategy.job-total }}
      - if: always()
        uses: actions/upload-artifact@v6
        with:
          name: test-logs-${{ matrix.part }}
          path: target/test-logs
