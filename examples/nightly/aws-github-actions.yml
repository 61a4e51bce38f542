# .github/workflows/nomad-aws.yml: the whole night in an AWS account, and a sweep after it.
name: nomad-aws

on:
  schedule:
    - cron: "17 2 * * *"
    - cron: "47 7 * * *" # the job `sweep` alone
  workflow_dispatch:
  # As the second stage of a release.
  workflow_call:
    outputs:
      amis:
        description: The ids of the AMIs that passed, separated by spaces.
        value: ${{ jobs.aws.outputs.amis }}

# No job's token can do anything that the job does not ask for below.
permissions: {}

# A night has resources in the account; it is never cancelled by another.
concurrency: nomad-aws

jobs:
  aws:
    if: github.event.schedule != '47 7 * * *'
    runs-on: ubuntu-24.04
    timeout-minutes: 175
    # A green night's AMIs. For a set, add a line for each: ami_server: ${{ steps.night.outputs.ami_server }}
    outputs:
      passed: ${{ steps.night.outputs.passed }}
      ami: ${{ steps.night.outputs.ami }}
      amis: ${{ steps.night.outputs.amis }}
    # The role trusts this environment alone: see README.md.
    environment: nomad-nightly
    permissions:
      contents: read
      id-token: write
    env:
      # nomad-testkit downloads Packer, and the OpenTofu that it is tested with. For Terraform, write terraform/VERSION.
      TOOLS: ""
      NOMAD_TESTKIT_TARGET: aws
      NOMAD_TESTKIT_REGION: ${{ vars.NOMAD_TESTKIT_REGION }}
      NOMAD_TESTKIT_TIMEOUT: "900"
      # A deployment that is estimated to cost more is refused. Remove this line for an example in Terraform.
      NOMAD_TESTKIT_AWS_BUDGET: "5"
      # An instance or a cluster that lives longer is destroyed.
      NOMAD_TESTKIT_AWS_MAX_TIME: "7200"
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # a night needs the commits since the last good one
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
          cache: pip
      - name: Install nomad-testkit
        run: |
          python -m venv .venv
          .venv/bin/pip install --requirement requirements.txt
      - name: Install Terraform
        run: |
          for tool in $TOOLS; do
            name=${tool%/*} version=${tool#*/} zip=${tool/\//_}_linux_$(dpkg --print-architecture).zip
            curl -fsSL --retry 3 --output "$zip" "https://releases.hashicorp.com/$tool/$zip"
            curl -fsSL --retry 3 "https://releases.hashicorp.com/$tool/${name}_${version}_SHA256SUMS" |
              sha256sum --check --ignore-missing
            unzip -o "$zip" "$name" -d .venv/bin
            rm "$zip"
          done
      - name: Take the role
        uses: aws-actions/configure-aws-credentials@v6
        with:
          role-to-assume: ${{ vars.NOMAD_NIGHTLY_ROLE_ARN }}
          aws-region: ${{ vars.NOMAD_TESTKIT_REGION }}
          role-session-name: nomad-nightly-${{ github.run_id }}
          role-duration-seconds: 10800
      # Nothing is changed in any other account, whatever credentials are found.
      - name: Name the role's account
        env:
          ROLE_ARN: ${{ vars.NOMAD_NIGHTLY_ROLE_ARN }}
        run: echo "NOMAD_TESTKIT_AWS_ACCOUNT=$(cut -d ':' -f 5 <<< "$ROLE_ARN")" >> "$GITHUB_ENV"
      # The last good AMI is in the account, with a tag of this name. Each directory of a repository has its own.
      # `exec`, because a cancelled job signals only the step's own process.
      - name: Build, test and roll out
        id: night
        timeout-minutes: 150
        run: PATH="$PWD/.venv/bin:$PATH" exec nomad-testkit nightly --name "$GITHUB_REPOSITORY${PWD#"$GITHUB_WORKSPACE"}"
      # Whatever ended the tests: none of their hosts stays in the account. A cancelled step is killed after 10 seconds,
      # too soon for its teardown; this one finishes that within the 5 minutes that a cancelled job has left.
      - name: Destroy what is left
        if: always()
        timeout-minutes: 15
        run: PATH="$PWD/.venv/bin:$PATH" exec nomad-testkit sweep --wait 4m
      # A run refuses a second artifact of one name, and a release has two nights.
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: nomad-artifacts-aws-${{ github.run_attempt }}
          path: nomad-artifacts
          if-no-files-found: ignore
          retention-days: 7

  # For a job that lost its runner, or was cancelled and ran out of time.
  sweep:
    if: github.event.schedule == '47 7 * * *'
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    environment: nomad-nightly
    permissions:
      contents: read
      id-token: write
    env:
      # The night's version: it destroys from the state of a lost run.
      # nomad-testkit downloads Packer, and the OpenTofu that it is tested with. For Terraform, write terraform/VERSION.
      TOOLS: ""
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
          cache: pip
      - name: Install nomad-testkit
        run: |
          python -m venv .venv
          .venv/bin/pip install --requirement requirements.txt
      - name: Install Terraform
        run: |
          for tool in $TOOLS; do
            name=${tool%/*} version=${tool#*/} zip=${tool/\//_}_linux_$(dpkg --print-architecture).zip
            curl -fsSL --retry 3 --output "$zip" "https://releases.hashicorp.com/$tool/$zip"
            curl -fsSL --retry 3 "https://releases.hashicorp.com/$tool/${name}_${version}_SHA256SUMS" |
              sha256sum --check --ignore-missing
            unzip -o "$zip" "$name" -d .venv/bin
            rm "$zip"
          done
      - name: Take the role
        uses: aws-actions/configure-aws-credentials@v6
        with:
          role-to-assume: ${{ vars.NOMAD_NIGHTLY_ROLE_ARN }}
          aws-region: ${{ vars.NOMAD_TESTKIT_REGION }}
          role-session-name: nomad-sweep-${{ github.run_id }}
          role-duration-seconds: 3600
      # Nothing is changed in any other account, whatever credentials are found.
      - name: Name the role's account
        env:
          ROLE_ARN: ${{ vars.NOMAD_NIGHTLY_ROLE_ARN }}
        run: echo "NOMAD_TESTKIT_AWS_ACCOUNT=$(cut -d ':' -f 5 <<< "$ROLE_ARN")" >> "$GITHUB_ENV"
      - name: Destroy what lost jobs left
        env:
          NOMAD_TESTKIT_REGION: ${{ vars.NOMAD_TESTKIT_REGION }}
        run: PATH="$PWD/.venv/bin:$PATH" exec nomad-testkit sweep --expired --region "$NOMAD_TESTKIT_REGION"
