# .github/workflows/nomad.yml: the embedded suites on every push, the AWS suites every night, a sweep after them.
name: nomad

on:
  push:
  schedule:
    - cron: "17 2 * * *"
    - cron: "47 7 * * *" # the job `sweep` alone
  workflow_dispatch:

# No job's token can do anything that the job does not ask for below.
permissions: {}

concurrency:
  group: nomad-${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  # A night's run has resources in the account; it is never ended by another.
  cancel-in-progress: ${{ github.event_name == 'push' }}

env:
  # Your own example's folder, or the name of a bundled one; left out, each suite deploys its own.
  # NOMAD_TESTKIT_EXAMPLE: my-cluster
  NOMAD_TESTKIT_ARTIFACTS: nomad-artifacts

jobs:
  embedded:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: read
    strategy:
      fail-fast: false
      matrix:
        # ami too, where Packer is: python3 -m nomad_testkit.setup --install packer
        suite: [colocated, separate, encrypted]
    env:
      SUITE: ${{ matrix.suite }}
      CACHE_ARCHIVE: nomad-testkit-cache.tar.zst
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
          cache: pip
      - name: Install nomad-testkit
        run: |
          python -m venv .venv
          .venv/bin/pip install --requirement requirements.txt
      # The cache has whole root filesystems in it, whose files' owners and modes only root can keep: hence one archive.
      - name: Fetch ~/.cache/nomad-testkit
        id: cache
        uses: actions/cache/restore@v4
        with:
          path: ${{ env.CACHE_ARCHIVE }}
          key: nomad-testkit-${{ runner.os }}-${{ runner.arch }}-${{ hashFiles('requirements.txt') }}
          restore-keys: nomad-testkit-${{ runner.os }}-${{ runner.arch }}-
      - name: Unpack it
        if: steps.cache.outputs.cache-matched-key != ''
        run: |
          mkdir -p ~/.cache
          sudo tar --extract --zstd --numeric-owner --xattrs --xattrs-include='*' --file "$CACHE_ARCHIVE" -C ~/.cache
      # The runner lacks systemd-container, mmdebstrap and Debian's keyring: nomad_testkit.setup installs them. sudo
      # needs no password there, but has a PATH and an environment of its own.
      - name: Deploy, check and destroy
        timeout-minutes: 20
        run: >-
          sudo --preserve-env=CI,GITHUB_ACTIONS,GITHUB_STEP_SUMMARY,GITHUB_WORKSPACE,GITHUB_SHA,GITHUB_REF_NAME,GITHUB_HEAD_REF,GITHUB_SERVER_URL,GITHUB_REPOSITORY,GITHUB_RUN_ID,SUITE,NOMAD_TESTKIT_EXAMPLE,NOMAD_TESTKIT_ARTIFACTS
          env "PATH=$PWD/.venv/bin:$PATH" "NOMAD_TESTKIT_CACHE=$HOME/.cache/nomad-testkit"
          python3 -m nomad_testkit.setup
          pytest --pyargs nomad_testkit.suite -m "$SUITE" -ra
          --nomad-report nomad-artifacts/report.html --junitxml nomad-artifacts/junit.xml
      - name: Pack the cache
        if: steps.cache.outputs.cache-hit != 'true'
        run: |
          sudo tar --create --zstd --numeric-owner --xattrs --file "$CACHE_ARCHIVE" -C ~/.cache nomad-testkit
          sudo chown "$USER" "$CACHE_ARCHIVE"
      - name: Keep it
        if: steps.cache.outputs.cache-hit != 'true'
        uses: actions/cache/save@v4
        with:
          path: ${{ env.CACHE_ARCHIVE }}
          key: ${{ steps.cache.outputs.cache-primary-key }}
      - name: Let the next step read the evidence
        if: failure()
        run: if [ -d "$NOMAD_TESTKIT_ARTIFACTS" ]; then sudo chown -R "$USER" "$NOMAD_TESTKIT_ARTIFACTS"; fi
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: embedded-${{ matrix.suite }}
          path: ${{ env.NOMAD_TESTKIT_ARTIFACTS }}
          if-no-files-found: ignore
          retention-days: 7

  aws:
    if: github.event_name != 'push' && github.event.schedule != '47 7 * * *'
    runs-on: ubuntu-24.04
    timeout-minutes: 55
    # The role trusts this environment alone: see README.md.
    environment: nomad-nightly
    permissions:
      contents: read
      id-token: write
    strategy:
      fail-fast: false
      max-parallel: 1
      matrix:
        suite: [colocated, separate, encrypted, ami, audit]
    env:
      SUITE: ${{ matrix.suite }}
      NOMAD_TESTKIT_REGION: ${{ vars.NOMAD_TESTKIT_REGION }}
      NOMAD_TESTKIT_AMI: ${{ vars.NOMAD_TESTKIT_AMI }}
      # A deployment that is estimated to cost more is refused; one that lives longer (seconds) is ended and destroyed.
      NOMAD_TESTKIT_AWS_BUDGET: "5"
      NOMAD_TESTKIT_AWS_MAX_TIME: "2100"
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
          cache: pip
      - name: Install nomad-testkit
        run: |
          python -m venv .venv
          .venv/bin/pip install --requirement requirements.txt
      - name: Take the role
        uses: aws-actions/configure-aws-credentials@v4
        with:
          role-to-assume: ${{ vars.NOMAD_NIGHTLY_ROLE_ARN }}
          aws-region: ${{ vars.NOMAD_TESTKIT_REGION }}
          role-session-name: nomad-nightly-${{ github.run_id }}
          role-duration-seconds: 3600
      # Nothing is created in any other account, whatever credentials are found.
      - name: Name the role's account
        env:
          ROLE_ARN: ${{ vars.NOMAD_NIGHTLY_ROLE_ARN }}
        run: echo "NOMAD_TESTKIT_AWS_ACCOUNT=$(cut -d ':' -f 5 <<< "$ROLE_ARN")" >> "$GITHUB_ENV"
      - name: Deploy, check and destroy
        timeout-minutes: 40
        run: >-
          .venv/bin/pytest --pyargs nomad_testkit.suite -m "$SUITE" -ra --nomad-target aws --nomad-timeout 900
          --nomad-report nomad-artifacts/report.html --junitxml nomad-artifacts/junit.xml
      # Whatever ended the tests: nothing of theirs stays in the account.
      - name: Destroy what is left
        if: always()
        timeout-minutes: 10
        run: .venv/bin/python -m nomad_testkit sweep
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: aws-${{ matrix.suite }}
          path: ${{ env.NOMAD_TESTKIT_ARTIFACTS }}
          if-no-files-found: ignore
          retention-days: 7

  # A job that is cancelled, or loses its runner, does not reach its last steps.
  sweep:
    if: github.event.schedule == '47 7 * * *'
    runs-on: ubuntu-24.04
    timeout-minutes: 40
    environment: nomad-nightly
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.12"
          cache: pip
      - name: Install nomad-testkit
        run: |
          python -m venv .venv
          .venv/bin/pip install --requirement requirements.txt
      - name: Take the role
        uses: aws-actions/configure-aws-credentials@v4
        with:
          role-to-assume: ${{ vars.NOMAD_NIGHTLY_ROLE_ARN }}
          aws-region: ${{ vars.NOMAD_TESTKIT_REGION }}
          role-session-name: nomad-sweep-${{ github.run_id }}
          role-duration-seconds: 3600
      - name: Name the role's account
        env:
          ROLE_ARN: ${{ vars.NOMAD_NIGHTLY_ROLE_ARN }}
        run: echo "NOMAD_TESTKIT_AWS_ACCOUNT=$(cut -d ':' -f 5 <<< "$ROLE_ARN")" >> "$GITHUB_ENV"
      - name: Destroy what lost jobs left
        env:
          NOMAD_TESTKIT_REGION: ${{ vars.NOMAD_TESTKIT_REGION }}
        run: .venv/bin/python -m nomad_testkit sweep --expired --region "$NOMAD_TESTKIT_REGION"
