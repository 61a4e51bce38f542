# The first two tiers, for every pull request, for the default branch, and before a release.
name: tests

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions: {}

concurrency:
  group: tests-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # the last release is installed from its commit
          persist-credentials: false
      - name: Install a Python that also runs on the new Debian machines of the tests
        run: |
          "$CONDA/bin/conda" create --yes --prefix /opt/python3.15 --override-channels --channel conda-forge python=3.15
          echo /opt/python3.15/bin >> "$GITHUB_PATH"
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - name: Run the tests
        # In a delegated cgroup: the minimal Debian has no systemd that could give the hosts one.
        run: sudo systemd-run --quiet --scope --property=Delegate=yes env "PATH=$PATH" .ci/run
