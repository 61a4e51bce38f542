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
        environment: [extensive]
        suite:
          - alone
          - ami
          - audit
          - boot
          - conda
          - connected
          - container
          - docker
          - ec2
          - encrypted
          - faults
          - hosts
          - images
          - isolated
          - left-up
          - linearizability
          - lowest
          - machine
          - mutants
          - newest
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
          - topologies
          - upstream
          - versions
          - workers
        include:
          - environment: docs
          - environment: latest  # which needs HashiCorp's release site
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # left-up installs earlier releases from their commits
          persist-credentials: false
      - name: Run the suite
        env:
          ENVIRONMENT: ${{ matrix.environment }}
          SUITE: ${{ matrix.suite }}
        # In a delegated cgroup: the new Debian has no systemd that could give the hosts one.
        run: >-
          sudo systemd-run --quiet --scope --property=Delegate=yes env CI=true EXPECT_KVM=1 "PATH=$PATH"
          .ci/fresh python3 -m nomad_testkit.setup tox -e "$ENVIRONMENT" ${SUITE:+-- "$SUITE"}
