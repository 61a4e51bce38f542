# .gitlab-ci.yml: build the AMI, test it and its cluster, and rehearse the rollout from the last good AMI.
# It all runs on the runner, without an AWS account. The settings are pytest's: nomad_example and nomad_template.
# Create a pipeline schedule for the nights.
nomad-embedded:
  image: debian:12
  # A runner with a virtual machine of its own, or Docker's executor with `privileged = true`.
  tags: [privileged]
  timeout: 60 minutes
  rules:
    # Only a night that passes changes the last good AMI.
    - if: $CI_PIPELINE_SOURCE == "push"
      variables:
        CACHE_POLICY: pull
    - if: ($CI_PIPELINE_SOURCE == "schedule" || $CI_PIPELINE_SOURCE == "web") && $SWEEP != "only"
  variables:
    # The Terraform that your team uses. nomad-testkit downloads Packer, and OpenTofu if this is empty.
    TOOLS: terraform/1.9.8
    # Agents, the base image and the last good AMI. Only root can keep their files' owners, hence one archive.
    KEPT: /var/cache/nomad-testkit
    NOMAD_TESTKIT_CACHE: /var/cache/nomad-testkit/cache
    NOMAD_TESTKIT_STATE: /var/cache/nomad-testkit/state
    CACHE_POLICY: pull-push
  cache:
    key: nomad-testkit-$CI_COMMIT_REF_SLUG
    fallback_keys: [nomad-testkit-$CI_DEFAULT_BRANCH]
    paths: [nomad-testkit.tar.zst]
    policy: $CACHE_POLICY
  before_script:
    - apt-get -q update
    - apt-get -q install --yes --no-install-recommends python3 python3-venv ca-certificates curl git unzip zstd
    - python3 -m venv .venv
    - .venv/bin/pip install --requirement requirements.txt
    - |
      for tool in $TOOLS; do
        name=${tool%/*} version=${tool#*/} zip=${tool/\//_}_linux_$(dpkg --print-architecture).zip
        curl -fsSL --retry 3 --output "$zip" "https://releases.hashicorp.com/$tool/$zip"
        curl -fsSL --retry 3 "https://releases.hashicorp.com/$tool/${name}_${version}_SHA256SUMS" |
          sha256sum --check --ignore-missing
        unzip -o "$zip" "$name" -d .venv/bin
        rm "$zip"
      done
  script:
    - |
      mkdir -p "$KEPT"
      if [ -e nomad-testkit.tar.zst ]; then
        tar --extract --zstd --numeric-owner --xattrs --xattrs-include='*' -f nomad-testkit.tar.zst -C "$KEPT"
        rm nomad-testkit.tar.zst
      fi
    - export PATH="$PWD/.venv/bin:$PATH"
    - nomad-testkit doctor --fix
    # No `exec`, since a command follows; GitLab signals every process of a cancelled job.
    - nomad-testkit nightly
    - tar --create --zstd --numeric-owner --xattrs -f nomad-testkit.tar.zst -C "$KEPT" .
  after_script:
    - PATH="$PWD/.venv/bin:$PATH" exec nomad-testkit sweep --wait 4m
  artifacts:
    # A green night too: GitLab compares its tests with the next one's.
    when: always
    paths: [nomad-artifacts]
    reports:
      junit: nomad-artifacts/junit.xml
    expire_in: 1 week
    access: developer
