# .gitlab/nomad-review.yml, to include in .gitlab-ci.yml: judge a merge request against its base, on the runner and
# without an AWS account. The job runs the merge request's code as root. It needs no secret, but GitLab gives every job
# the project's unprotected variables: protect those that are secret.
# With this job, a merge request gets its own pipeline, and "Pipelines must succeed" checks only that one. Your other
# jobs need the rule below too, if they are to block a merge.
nomad-review:
  # It must be one of your pipeline's stages, or GitLab rejects the whole pipeline. Later stages wait for this job.
  stage: test
  # It waits for no other job, and takes neither their artifacts nor the pipeline's defaults and variables.
  needs: []
  inherit:
    default: false
    variables: false
  image: python:3.15
  # A hosted runner of GitLab.com. For your own, which needs a virtual machine or Docker's executor with
  # `privileged = true`, write its tag instead.
  tags: [saas-linux-small-amd64]
  timeout: 80 minutes
  rules:
    - if: $CI_PIPELINE_SOURCE == "merge_request_event"
  # A newer commit cancels the job.
  interruptible: true
  variables:
    # nomad-testkit downloads Packer, and the OpenTofu that it is tested with. For Terraform, write terraform/VERSION.
    TOOLS: ""
    # Before Linux 6.3, root on a host can take over the runner, so your AMIs boot only with this consent.
    # NOMAD_TESTKIT_TRUST_IMAGES: "true"
    GIT_DEPTH: "0" # a review needs the commits since the merge base
    # Agents, images, the history and the kept AMIs. Only root can keep their files' owners, hence one archive.
    # Beside the checkout, which is on a volume: a host's overlay cannot be stacked on the container's.
    KEPT: ${CI_PROJECT_DIR}.nomad-testkit
    NOMAD_TESTKIT_CACHE: ${CI_PROJECT_DIR}.nomad-testkit/cache
    NOMAD_TESTKIT_STATE: ${CI_PROJECT_DIR}.nomad-testkit/state
    # GitLab skips after_script once the job's time is up, and by default gives it five minutes.
    RUNNER_SCRIPT_TIMEOUT: 60m
    RUNNER_AFTER_SCRIPT_TIMEOUT: 10m
  # The copy that nights save for unprotected branches, any of which can overwrite it. A pipeline in a fork has only the
  # fork's caches. Without the archive, a review takes longer.
  cache:
    - key: nomad-testkit-$CI_DEFAULT_BRANCH
      unprotect: true
      paths: [nomad-testkit.tar.zst]
      policy: pull
  before_script:
    - apt-get -q update
    - apt-get -q install --yes --no-install-recommends ca-certificates curl git unzip zstd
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
    # The volume may still have an earlier job's files.
    - |
      rm -rf --one-file-system "$KEPT"
      mkdir -p "$KEPT"
      if [ -e nomad-testkit.tar.zst ]; then
        tar --extract --zstd --numeric-owner --xattrs --xattrs-include='*' -f nomad-testkit.tar.zst -C "$KEPT"
        rm nomad-testkit.tar.zst
      fi
    - export PATH="$PWD/.venv/bin:$PATH"
    - nomad-testkit doctor --fix --target embedded
    # For private images: a login that can only pull. A deploy token named gitlab-deploy-token, with only the scope
    # read_registry, sets these variables.
    # - echo "$CI_DEPLOY_PASSWORD" | skopeo login "$CI_REGISTRY" --username "$CI_DEPLOY_USER" --password-stdin
    # For an image that the merge request builds: give it the name that its job uses. It needs no push.
    # - apt-get -q install --yes podman
    # - podman build --tag "$CI_REGISTRY_IMAGE/app:1.2.0" .
    # Only a pipeline for a merged result has the first. Either is an ancestor of the checkout, so a fork has it too.
    - base=${CI_MERGE_REQUEST_TARGET_BRANCH_SHA:-$CI_MERGE_REQUEST_DIFF_BASE_SHA}
    - nomad-testkit review --target embedded --base "$base"
  after_script:
    - PATH="$PWD/.venv/bin:$PATH" nomad-testkit sweep --wait 4m
  artifacts:
    when: always
    paths: [nomad-artifacts]
    reports:
      junit: nomad-artifacts/junit.xml
    expire_in: 1 week
    access: developer
