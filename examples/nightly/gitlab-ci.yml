# .gitlab-ci.yml: the embedded suites on every push, the AWS suites in the pipelines of a schedule, and a sweep in those
# of another schedule, which sets the variable SWEEP to "only".
workflow:
  rules:
    - if: $CI_PIPELINE_SOURCE == "push"
    - if: $CI_PIPELINE_SOURCE == "schedule"
    - if: $CI_PIPELINE_SOURCE == "web"

variables:
  # Your own example's folder, or the name of a bundled one; left out, each suite deploys its own.
  # NOMAD_TESTKIT_EXAMPLE: my-cluster
  NOMAD_TESTKIT_ARTIFACTS: nomad-artifacts

.suite:
  image: debian:12
  before_script:
    - apt-get -q update
    - apt-get -q install --yes --no-install-recommends python3 python3-venv ca-certificates git zstd
    - python3 -m venv .venv
    - .venv/bin/pip install --requirement requirements.txt
  artifacts:
    # A green night too: GitLab compares its tests with the next one's, and shows the failures in a merge request.
    when: always
    paths:
      - $NOMAD_TESTKIT_ARTIFACTS
    reports:
      junit: nomad-artifacts/junit.xml
    expire_in: 1 week
    access: developer

embedded:
  extends: .suite
  rules:
    - if: $CI_PIPELINE_SOURCE == "push"
  # A runner with a virtual machine of its own, or Docker's executor with `privileged = true`: see README.md.
  tags: [privileged]
  parallel:
    matrix:
      # ami too, where Packer is: python3 -m nomad_testkit.setup --install packer
      - SUITE: [colocated, separate, encrypted]
  timeout: 30 minutes
  interruptible: true
  variables:
    # The cache has whole root filesystems in it, whose files' owners and modes only root can keep: hence one archive.
    CACHE_ARCHIVE: nomad-testkit-cache.tar.zst
  cache:
    key:
      files: [requirements.txt]
      prefix: nomad-testkit
    paths:
      - $CACHE_ARCHIVE
  script:
    - mkdir -p ~/.cache
    - |
      if [ -e "$CACHE_ARCHIVE" ]; then
        tar --extract --zstd --numeric-owner --xattrs --xattrs-include='*' --file "$CACHE_ARCHIVE" -C ~/.cache
      fi
    - export PATH="$PWD/.venv/bin:$PATH"
    - >-
      python3 -m nomad_testkit.setup pytest --pyargs nomad_testkit.suite -m "$SUITE" -ra
      --nomad-report nomad-artifacts/report.html --junitxml nomad-artifacts/junit.xml
    - tar --create --zstd --numeric-owner --xattrs --file "$CACHE_ARCHIVE" -C ~/.cache nomad-testkit

.aws:
  extends: .suite
  timeout: 55 minutes
  # One night's run at a time.
  resource_group: nomad-nightly
  environment:
    name: nomad-nightly
    action: access
  id_tokens:
    # The role trusts this audience and this branch alone: see README.md.
    AWS_ID_TOKEN:
      aud: https://gitlab.com
  variables:
    # boto3 takes the role AWS_ROLE_ARN, a variable of the project, with the token in this file.
    AWS_WEB_IDENTITY_TOKEN_FILE: /run/aws-id-token
    AWS_ROLE_SESSION_NAME: nomad-nightly-$CI_PIPELINE_ID

aws:
  extends: .aws
  rules:
    - if: $CI_PIPELINE_SOURCE != "push" && $SWEEP != "only"
  parallel:
    matrix:
      - SUITE: [colocated, separate, encrypted, ami, audit]
  variables:
    # GitLab skips after_script once the job's time is up, and by default gives it five minutes.
    RUNNER_SCRIPT_TIMEOUT: 40m
    RUNNER_AFTER_SCRIPT_TIMEOUT: 10m
    # A deployment that is estimated to cost more is refused; one that lives longer (seconds) is ended and destroyed.
    NOMAD_TESTKIT_AWS_BUDGET: "5"
    NOMAD_TESTKIT_AWS_MAX_TIME: "2100"
  script:
    # Nothing is created in any other account, whatever credentials are found.
    - export NOMAD_TESTKIT_AWS_ACCOUNT="$(echo "$AWS_ROLE_ARN" | cut -d ':' -f 5)"
    - (umask 077 && printf %s "$AWS_ID_TOKEN" > "$AWS_WEB_IDENTITY_TOKEN_FILE")
    - >-
      .venv/bin/pytest --pyargs nomad_testkit.suite -m "$SUITE" -ra --nomad-target aws --nomad-timeout 900
      --nomad-report nomad-artifacts/report.html --junitxml nomad-artifacts/junit.xml
  # Whatever ended the tests: nothing of theirs stays in the account.
  after_script:
    - .venv/bin/python -m nomad_testkit sweep

# A job that loses its runner does not reach its after_script.
sweep:
  extends: .aws
  rules:
    - if: $CI_PIPELINE_SOURCE != "push" && $SWEEP == "only"
  script:
    - export NOMAD_TESTKIT_AWS_ACCOUNT="$(echo "$AWS_ROLE_ARN" | cut -d ':' -f 5)"
    - (umask 077 && printf %s "$AWS_ID_TOKEN" > "$AWS_WEB_IDENTITY_TOKEN_FILE")
    - .venv/bin/python -m nomad_testkit sweep --expired --region "$NOMAD_TESTKIT_REGION"
