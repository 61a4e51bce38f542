# .github/workflows/nomad.yml: build the AMI, test it and its cluster, and rehearse the rollout from the last good AMI.
# It all runs on the runner, without an AWS account. The settings are pytest's: nomad_example and nomad_template.
name: nomad

on:
  push:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: nomad-${{ github.event_name == 'push' }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'push' }}

jobs:
  embedded:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      # The Terraform that your team uses. nomad-testkit downloads Packer, and OpenTofu if this is empty.
      TOOLS: terraform/1.9.8
      # Agents, the base image and the last good AMI. Only root can keep their files' owners, hence one archive.
      KEPT: /var/cache/nomad-testkit
      NOMAD_TESTKIT_CACHE: /var/cache/nomad-testkit/cache
      NOMAD_TESTKIT_STATE: /var/cache/nomad-testkit/state
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.12"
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
      - uses: actions/cache/restore@v5
        with:
          path: nomad-testkit.tar.zst
          key: nomad-testkit-${{ runner.arch }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nomad-testkit-${{ runner.arch }}-
      - name: Unpack the last good night
        run: |
          sudo mkdir -p "$KEPT"
          if [ -e nomad-testkit.tar.zst ]; then
            sudo tar --extract --zstd --numeric-owner --xattrs --xattrs-include='*' -f nomad-testkit.tar.zst -C "$KEPT"
            rm nomad-testkit.tar.zst
          fi
      - name: Prepare the machine
        run: |
          as_root() { sudo --preserve-env env "PATH=$PWD/.venv/bin:$PATH" "$@"; }
          as_root nomad-testkit doctor --fix
      # `exec`, because a cancelled job signals only the step's own process. sudo passes the signal on.
      - name: Build, test and roll out
        run: exec sudo --preserve-env env "PATH=$PWD/.venv/bin:$PATH" nomad-testkit nightly
      - name: Destroy what is left
        if: always()
        run: exec sudo --preserve-env env "PATH=$PWD/.venv/bin:$PATH" nomad-testkit sweep --wait 4m
      # Only a night that passes changes the last good AMI.
      - name: Pack this night
        if: github.event_name != 'push'
        run: sudo tar --create --zstd --numeric-owner --xattrs -f nomad-testkit.tar.zst -C "$KEPT" .
      - uses: actions/cache/save@v5
        if: github.event_name != 'push'
        with:
          path: nomad-testkit.tar.zst
          key: nomad-testkit-${{ runner.arch }}-${{ github.run_id }}-${{ github.run_attempt }}
      - name: Let the next step read the report
        if: always()
        run: if [ -d nomad-artifacts ]; then sudo chown -R "$(id -u)" nomad-artifacts; fi
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: nomad-artifacts
          path: nomad-artifacts
          if-no-files-found: ignore
          retention-days: 7
