# .github/workflows/nomad-staging.yml: every night, the checks, the audit and the harmless tests on an existing cluster.
name: nomad-staging

on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions: {}

jobs:
  staging:
    # A runner that reaches the cluster: your own, if the cluster has only private addresses.
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    environment: nomad-staging
    permissions:
      contents: read
    env:
      # As Nomad's and Consul's own command lines read them; leave Consul's out if the cluster has none.
      NOMAD_ADDR: ${{ vars.NOMAD_ADDR }}
      NOMAD_TOKEN: ${{ secrets.NOMAD_TOKEN }}
      CONSUL_HTTP_ADDR: ${{ vars.CONSUL_HTTP_ADDR }}
      CONSUL_HTTP_TOKEN: ${{ secrets.CONSUL_HTTP_TOKEN }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
          cache: pip
      - run: pip install --requirement requirements.txt
      # What should be there: the runner is new every night, and would otherwise take what it finds for the whole cluster.
      - run: nomad-testkit connect staging --servers 3 --clients 12
      - run: nomad-testkit check --name staging
      # `exec`, because a cancelled job signals only the step's own process.
      - run: >-
          exec pytest --pyargs nomad_testkit.suite -m "connected or audit" --nomad-attach staging -ra
          --nomad-report nomad-artifacts/report.html --junitxml nomad-artifacts/junit.xml
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: nomad-artifacts-${{ github.job }}-${{ github.run_attempt }}
          path: nomad-artifacts
          retention-days: 7
