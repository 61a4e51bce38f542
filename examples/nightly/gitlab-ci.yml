# .gitlab-ci.yml: build the AMI, test it and its cluster, and rehearse the rollout from the last good AMI.
# It all runs on the runner, without an AWS account. The settings are pytest's: nomad_infrastructure and nomad_template.
# Create a pipeline schedule for the nights. After the first green one, give the schedule the variable
# NIGHTLY_EXPECT_LAST_GOOD = true: a night is then red if the cache was lost, until you accept that.
nomad-embedded:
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
    - if: ($CI_PIPELINE_SOURCE == "schedule" || $CI_PIPELINE_SOURCE == "web") && $SWEEP != "only"
  variables:
    # nomad-testkit downloads Packer, and the OpenTofu that it is tested with. For Terraform, write terraform/VERSION.
    TOOLS: ""
    # Before Linux 6.3, root on a host can take over the runner, so your AMIs boot only with this consent.
    # NOMAD_TESTKIT_TRUST_IMAGES: "true"
    GIT_DEPTH: "0" # a night needs the commits since the last good one
    # Agents, images, the history and the kept AMIs. Only root can keep their files' owners, hence one archive.
    # Beside the checkout, which is on a volume: a host's overlay cannot be stacked on the container's.
    KEPT: ${CI_PROJECT_DIR}.nomad-testkit
    NOMAD_TESTKIT_CACHE: ${CI_PROJECT_DIR}.nomad-testkit/cache
    NOMAD_TESTKIT_STATE: ${CI_PROJECT_DIR}.nomad-testkit/state
    # GitLab skips after_script once the job's time is up, and by default gives it five minutes.
    RUNNER_SCRIPT_TIMEOUT: 60m
    RUNNER_AFTER_SCRIPT_TIMEOUT: 10m
  # A red night's too, for its history and its AMI: it does not change the last good one.
  cache:
    - key: nomad-testkit-$CI_COMMIT_REF_SLUG
      fallback_keys: [nomad-testkit-$CI_DEFAULT_BRANCH]
      paths: [nomad-testkit.tar.zst]
      when: always
    # A copy for the reviews of unprotected branches, which cannot read the first. They can overwrite it, so no night on
    # a protected branch reads it.
    - key: nomad-testkit-$CI_COMMIT_REF_SLUG
      unprotect: true
      paths: [nomad-testkit.tar.zst]
      policy: push
      when: always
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
    # The volume may still have an earlier job's files. The archive stays until a whole new one replaces it.
    - |
      rm -rf --one-file-system "$KEPT"
      mkdir -p "$KEPT"
      if [ -e nomad-testkit.tar.zst ]; then
        tar --extract --zstd --numeric-owner --xattrs --xattrs-include='*' -f nomad-testkit.tar.zst -C "$KEPT"
      fi
      touch nomad-testkit.unpacked
    - export PATH="$PWD/.venv/bin:$PATH"
    - nomad-testkit doctor --fix
    # For private images: a login that can only pull. A deploy token named gitlab-deploy-token, with only the scope
    # read_registry, sets these variables.
    # - echo "$CI_DEPLOY_PASSWORD" | skopeo login "$CI_REGISTRY" --username "$CI_DEPLOY_USER" --password-stdin
    # GitLab signals every process of a cancelled job.
    - nomad-testkit nightly
  # Every branch can read the archive. So it follows the sweep, which deletes AMIs that may have a secret.
  after_script:
    - PATH="$PWD/.venv/bin:$PATH" nomad-testkit sweep --wait 4m
    - |
      if [ -e nomad-testkit.unpacked ] && [ "$CI_PIPELINE_SOURCE" != push ] && [ "$CI_JOB_STATUS" != canceled ]; then
        tar --create --zstd --numeric-owner --xattrs --exclude-tag-all=has-baked-secret -f nomad-testkit.new -C "$KEPT" .
        mv nomad-testkit.new nomad-testkit.tar.zst
      fi
  artifacts:
    # A green night too: GitLab compares its tests with the next one's.
    when: always
    paths: [nomad-artifacts]
    reports:
      junit: nomad-artifacts/junit.xml
      # A green night's AMIs. They exist only in this job and its cache; production needs those of a night on AWS.
      dotenv: nomad-artifacts/amis.env
    expire_in: 1 week
    access: developer

# A push starts from the last night, and saves nothing. Other branches get a review in their merge requests.
nomad-push:
  extends: nomad-embedded
  # Otherwise it would keep a newer commit from cancelling your pipeline.
  interruptible: true
  rules:
    - if: $CI_PIPELINE_SOURCE == "push" && $CI_COMMIT_BRANCH == $CI_DEFAULT_BRANCH
      # Add other files that your AMI or cluster is made of. Every scheduled night tests all of them.
      changes:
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
        - ".gitlab-ci.yml"
        - ".gitlab/nomad.yml"
  cache:
    - key: nomad-testkit-$CI_COMMIT_REF_SLUG
      paths: [nomad-testkit.tar.zst]
      policy: pull
