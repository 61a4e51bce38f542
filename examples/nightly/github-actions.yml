# .github/workflows/nomad.yml: test what the repository has: its AMI, its cluster, its jobs and their rollout.
# It all runs on the runner, without an AWS account. The settings are pytest's: nomad_infrastructure and nomad_template.
name: nomad

on:
  push:
    branches: ["**"]
    # Add other files that your AMI or cluster is made of. Every scheduled night tests all of them.
    paths:
      - "**/*.tf"
      - "**/*.tf.json"
      - "**/*.tofu"
      - "**/*.tfvars"
      - "**/*.hcl"
      - "**/*.nomad"
      - "**/*.sh"
      - "**/*.service"
      - "**/*.tpl"
      - "**/*.tmpl"
      - "**/*.tftpl"
      - "**/*.j2"
      - "**/*.toml"
      - "**/*.ini"
      - "**/ansible/**/*"
      - "**/packer/**/*"
      - "**/terraform/**/*"
      - "requirements.txt"
      - ".github/workflows/nomad.yml"
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  # As the first stage of a release.
  workflow_call:

permissions:
  contents: read
  actions: read # to look for an earlier night

concurrency:
  group: nomad-${{ github.event_name == 'push' }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'push' }}

jobs:
  embedded:
    # Other branches get a review in their pull requests.
    if: github.event_name != 'push' || github.ref_name == github.event.repository.default_branch
    runs-on: ubuntu-24.04
    timeout-minutes: 80
    # A green night's AMIs. They exist only in this job and its cache; production needs those of a night on AWS.
    outputs:
      passed: ${{ steps.night.outputs.passed }}
      ami: ${{ steps.night.outputs.ami }}
      amis: ${{ steps.night.outputs.amis }}
    env:
      # nomad-testkit downloads Packer, and the OpenTofu that it is tested with. For Terraform, write terraform/VERSION.
      TOOLS: ""
      # Agents, images, the history and the kept AMIs. Only root can keep their files' owners, hence one archive.
      KEPT: /var/cache/nomad-testkit
      NOMAD_TESTKIT_CACHE: /var/cache/nomad-testkit/cache
      NOMAD_TESTKIT_STATE: /var/cache/nomad-testkit/state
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
      - uses: actions/cache/restore@v6
        with:
          path: nomad-testkit.tar.zst
          key: nomad-testkit-${{ runner.arch }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nomad-testkit-${{ runner.arch }}-
      - name: Unpack the last night
        id: unpack
        run: |
          sudo mkdir -p "$KEPT"
          if [ -e nomad-testkit.tar.zst ]; then
            sudo tar --extract --zstd --numeric-owner --xattrs --xattrs-include='*' -f nomad-testkit.tar.zst -C "$KEPT"
            rm nomad-testkit.tar.zst
          fi
      # After a green night, a missing last good one means that the cache was lost. The night is then red until you
      # accept that. The acceptance needs the red night's cache, which a push does not save.
      - name: Look for an earlier green night
        if: github.event_name != 'push'
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          found=$(gh run list --workflow nomad.yml --event schedule --status success --limit 1 --json number --jq length) ||
            found=unknown
          if [ "$found" != 0 ]; then echo NIGHTLY_EXPECT_LAST_GOOD=true >> "$GITHUB_ENV"; fi
      - name: Prepare the machine
        run: |
          as_root() { sudo --preserve-env env "PATH=$PWD/.venv/bin:$PATH" "$@"; }
          as_root nomad-testkit doctor --fix
      # For private images: a login that can only pull. This one needs `packages: read` in the permissions above.
      # - name: Log in to the registry
      #   run: echo "$TOKEN" | sudo --preserve-env docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
      #   env:
      #     TOKEN: ${{ github.token }}
      # `exec`, because a cancelled job signals only the step's own process. sudo passes the signal on.
      - name: Build, test and roll out
        id: night
        timeout-minutes: 55
        run: exec sudo --preserve-env env "PATH=$PWD/.venv/bin:$PATH" nomad-testkit nightly
      - name: Destroy what is left
        id: sweep
        if: always()
        run: exec sudo --preserve-env env "PATH=$PWD/.venv/bin:$PATH" nomad-testkit sweep --wait 4m
      # A red night too, for its history and its AMI: it does not change the last good one.
      # Every pull request can read this archive. So it follows the sweep, which deletes AMIs that may have a secret.
      - name: Pack this night
        id: pack
        if: >-
          !cancelled() && github.event_name != 'push'
          && steps.unpack.outcome == 'success' && steps.sweep.outcome == 'success'
        run: >-
          sudo tar --create --zstd --numeric-owner --xattrs --exclude-tag-all=has-baked-secret
          -f nomad-testkit.tar.zst -C "$KEPT" .
      - uses: actions/cache/save@v6
        if: always() && steps.pack.outcome == 'success'
        with:
          path: nomad-testkit.tar.zst
          key: nomad-testkit-${{ runner.arch }}-${{ github.run_id }}-${{ github.run_attempt }}
      - name: Let the next step read the report
        if: always()
        run: if [ -d nomad-artifacts ]; then sudo chown -R "$(id -u)" nomad-artifacts; fi
      # A run refuses a second artifact of one name, and a release has two nights.
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: nomad-artifacts-${{ github.job }}-${{ github.run_attempt }}
          path: nomad-artifacts
          if-no-files-found: ignore
          retention-days: 7
