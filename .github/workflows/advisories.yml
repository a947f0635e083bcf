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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
      - run: npm audit --omit=dev
