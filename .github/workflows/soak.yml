# Runs the simulator and the drill with fresh seeds every night, because the seeds of CI are fixed.
# Also runs the tests that the gate leaves out: the wide run, and the slow tests of a release.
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          cache: npm
      - name: Soak for 120 minutes
        run: npm run soak -- 120

  drill:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      # The drill's hosts need root rights for namespaces and control groups.
      image: node:26-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - name: Let git read the clone, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y --no-install-recommends systemd iproute2 haproxy prometheus
      - name: Twenty seeds, which have every day
        run: npm run drill -- "$((GITHUB_RUN_NUMBER * 20 + 1))..$((GITHUB_RUN_NUMBER * 20 + 20))"
      - if: failure()
        uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: drill-logs
          path: /tmp/synod-drills-*/*.log

  tests:
    strategy:
      fail-fast: false
      matrix:
        suite: [wide, release]
    runs-on: ubuntu-latest
    # .ci/run ends by itself before this.
    timeout-minutes: 180
    container:
      # The long tests install Debian's packages, and need root rights for namespaces and control groups.
      image: node:26-bookworm
      options: --init --privileged
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
          fetch-depth: 0
      - name: Let git read the clone, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # .ci/run gets Helm, Compose, actionlint and Go with micromamba.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - name: Keep geth and the ABCI programs between runs
        uses: actions/cache@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
        with:
          path: ~/.cache/synod/geth-*
          key: ledgers-${{ hashFiles('.ci/ledgers') }}
      - run: .ci/run --${{ matrix.suite }}
