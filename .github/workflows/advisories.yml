# Fails if a package that a node loads has a published security advisory.
# It also runs every night, because an advisory can appear while the lockfile stays the same.
name: Advisories

on:
  schedule:
    - cron: "41 3 * * *"
  pull_request:
    paths: [package-lock.json]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - run: npm audit --omit=dev
