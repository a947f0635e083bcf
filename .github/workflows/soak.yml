# Runs the simulator with fresh seeds every night, because the seeds of CI are fixed.
# The log of a failed run has the command that replays each failure.
name: Nightly soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-latest
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          cache: npm
      - name: Soak for 120 minutes
        run: npm run soak -- 120
