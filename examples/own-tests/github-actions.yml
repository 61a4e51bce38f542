# .github/workflows/nomad.yml: your own tests on every push. They boot a whole cluster on the runner, which needs root.
name: nomad

on:
  push:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: Install nomad-testkit
        run: |
          python -m venv .venv
          .venv/bin/pip install --requirement requirements.txt
      # The runner lacks systemd-container, mmdebstrap and Debian's keyring: nomad_testkit.setup installs them. sudo
      # needs no password there, but has a PATH and an environment of its own.
      # `exec`, because a cancelled job signals only the step's own process. sudo passes the signal on.
      - name: Deploy, test and destroy
        run: >-
          exec sudo --preserve-env=CI,GITHUB_ACTIONS,GITHUB_STEP_SUMMARY,GITHUB_WORKSPACE,GITHUB_SHA,GITHUB_REF_NAME,GITHUB_HEAD_REF,GITHUB_SERVER_URL,GITHUB_REPOSITORY,GITHUB_RUN_ID env "PATH=$PWD/.venv/bin:$PATH"
          python3 -m nomad_testkit.setup
          pytest --nomad-report nomad-artifacts/report.html --junitxml nomad-artifacts/junit.xml
      - name: Destroy what is left
        if: cancelled()
        run: exec sudo .venv/bin/nomad-testkit sweep --wait 4m
      - name: Let the next step read the evidence
        if: failure()
        run: if [ -d nomad-artifacts ]; then sudo chown -R "$USER" nomad-artifacts; fi
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: nomad-artifacts-${{ github.job }}-${{ github.run_attempt }}
          path: nomad-artifacts
          if-no-files-found: ignore
