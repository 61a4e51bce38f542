# The tests that are too long for every change, each on a new minimal Debian.
name: extensive

on:
  schedule:
    - cron: "23 2 * * 6"
  workflow_dispatch:

permissions: {}

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    permissions:
      contents: read
    strategy:
      fail-fast: false
      matrix:
        suite:
          - alone
          - ami
          - audit
          - boot
          - connected
          - container
          - docker
          - docs
          - ec2
          - encrypted
          - faults
          - hosts
          - images
          - latest  # which needs HashiCorp's release site
          - left-up
          - linearizability
          - lowest
          - machine
          - nightly
          - operations
          - promises
          - rehearsal
          - report
          - reviews
          - rollout
          - runners
          - soak
          - terraform
          - tools
          - topologies
          - upstream
          - versions
          - wheel
          - workers
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # left-up installs earlier releases from their commits
          persist-credentials: false
      - name: Install a Python that also runs on the new Debian machines of the tests
        run: |
          "$CONDA/bin/conda" create --yes --prefix /opt/python3.15 --override-channels --channel conda-forge python=3.15
          echo /opt/python3.15/bin >> "$GITHUB_PATH"
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - name: Run the suite
        env:
          SUITE: ${{ matrix.suite }}
        # In a delegated cgroup: the new Debian has no systemd that could give the hosts one.
        run: >-
          sudo systemd-run --quiet --scope --property=Delegate=yes env CI=true EXPECT_KVM=1 "PATH=$PATH"
          .ci/fresh python3 -m nomad_testkit.setup tox -e "$SUITE"
