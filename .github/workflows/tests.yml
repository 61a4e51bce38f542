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
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: Run the tests
        # In a delegated cgroup: the first tier's new Debian has no systemd that could give the hosts one.
        run: sudo systemd-run --quiet --scope --property=Delegate=yes env "PATH=$PATH" .ci/run
