# .github/workflows/nomad-review.yml: judge a pull request against its base, on the runner and without an AWS account.
# The job runs the pull request's code as root, also a fork's. So give it no runner that outlives it, and no secret
# but a login that can only pull images.
name: nomad-review

# No list of paths: a review finds out by itself what a change touches, and a required check has to run.
on:
  pull_request:

permissions:
  contents: read

concurrency:
  group: nomad-review-${{ github.ref }}
  cancel-in-progress: true

jobs:
  review:
    runs-on: ubuntu-24.04
    timeout-minutes: 80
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
          fetch-depth: 0 # a review needs the base branch, and the commits since the merge base
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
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
      # The nights' archive, if there is one. This job saves no cache.
      - uses: actions/cache/restore@v6
        with:
          path: nomad-testkit.tar.zst
          key: nomad-testkit-${{ runner.arch }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nomad-testkit-${{ runner.arch }}-
      - name: Unpack the last night
        run: |
          sudo mkdir -p "$KEPT"
          if [ -e nomad-testkit.tar.zst ]; then
            sudo tar --extract --zstd --numeric-owner --xattrs --xattrs-include='*' -f nomad-testkit.tar.zst -C "$KEPT"
            rm nomad-testkit.tar.zst
          fi
      - name: Prepare the machine
        run: sudo --preserve-env env "PATH=$PWD/.venv/bin:$PATH" nomad-testkit doctor --fix --target embedded
      # For private images: a login that can only pull. This one needs `packages: read` in the permissions above.
      # - name: Log in to the registry
      #   run: echo "$TOKEN" | sudo --preserve-env docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
      #   env:
      #     TOKEN: ${{ github.token }}
      # For an image that the pull request builds: give it the name that its job uses. It needs no push.
      # - name: Build the image
      #   run: docker build --tag ghcr.io/team/app:1.2.0 .
      # `exec`, because a cancelled job signals only the step's own process. sudo passes the signal on.
      - name: Review the change
        timeout-minutes: 55
        run: |
          exec sudo --preserve-env env "PATH=$PWD/.venv/bin:$PATH" \
            nomad-testkit review --target embedded --base "origin/$GITHUB_BASE_REF"
      - name: Destroy what is left
        if: always()
        run: exec sudo --preserve-env env "PATH=$PWD/.venv/bin:$PATH" nomad-testkit sweep --wait 4m
      - name: Let the next step read the report
        if: always()
        run: if [ -d nomad-artifacts ]; then sudo chown -R "$(id -u)" nomad-artifacts; fi
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: nomad-artifacts-${{ github.job }}-${{ github.run_attempt }}
          path: nomad-artifacts
          if-no-files-found: ignore
          retention-days: 7
