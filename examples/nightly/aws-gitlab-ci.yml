# Jobs for .gitlab-ci.yml: the whole night in an AWS account, in the pipelines of a schedule, and a sweep in those of
# another schedule, which sets the variable SWEEP to "only".
.nomad-aws:
  # It must be one of your pipeline's stages, or GitLab rejects the whole pipeline. Later stages wait for this job.
  stage: test
  # It waits for no other job, and takes only the choice of a runner from the rest of the pipeline.
  needs: []
  inherit:
    default: [tags]
    variables: false
  image: python:3.15
  timeout: 175 minutes
  # One night at a time.
  resource_group: nomad-nightly
  environment:
    name: nomad-nightly
    action: access
  id_tokens:
    # The role trusts this audience and this branch alone: see README.md.
    AWS_ID_TOKEN:
      aud: https://gitlab.com
  variables:
    # nomad-testkit downloads Packer, and the OpenTofu that it is tested with. For Terraform, write terraform/VERSION.
    TOOLS: ""
    GIT_DEPTH: "0" # a night needs the commits since the last good one
    # boto3 takes the role AWS_ROLE_ARN, a variable of the project, with the token in this file.
    AWS_WEB_IDENTITY_TOKEN_FILE: /run/aws-id-token
    AWS_ROLE_SESSION_NAME: nomad-nightly-$CI_PIPELINE_ID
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

nomad-aws:
  extends: .nomad-aws
  rules:
    - if: ($CI_PIPELINE_SOURCE == "schedule" || $CI_PIPELINE_SOURCE == "web") && $SWEEP != "only"
  variables:
    # GitLab skips after_script once the job's time is up, and by default gives it five minutes.
    RUNNER_SCRIPT_TIMEOUT: 150m
    RUNNER_AFTER_SCRIPT_TIMEOUT: 15m
    NOMAD_TESTKIT_TARGET: aws
    NOMAD_TESTKIT_TIMEOUT: "900"
    # A deployment that is estimated to cost more is refused. Remove this line for an example in Terraform.
    NOMAD_TESTKIT_AWS_BUDGET: "5"
    # An instance or a cluster that lives longer is destroyed.
    NOMAD_TESTKIT_AWS_MAX_TIME: "7200"
  script:
    # Nothing is changed in any other account, whatever credentials are found.
    - NOMAD_TESTKIT_AWS_ACCOUNT="$(echo "$AWS_ROLE_ARN" | cut -d ':' -f 5)" && export NOMAD_TESTKIT_AWS_ACCOUNT
    - (umask 077 && printf %s "$AWS_ID_TOKEN" > "$AWS_WEB_IDENTITY_TOKEN_FILE")
    # The last good AMI is in the account, with a tag of this name. Each directory of a repository has its own.
    - PATH="$PWD/.venv/bin:$PATH" exec nomad-testkit nightly --name "$CI_PROJECT_PATH${PWD#"$CI_PROJECT_DIR"}"
  # Whatever ended the tests, a cancellation too: none of their hosts stays in the account.
  after_script:
    - NOMAD_TESTKIT_AWS_ACCOUNT="$(echo "$AWS_ROLE_ARN" | cut -d ':' -f 5)" && export NOMAD_TESTKIT_AWS_ACCOUNT
    - PATH="$PWD/.venv/bin:$PATH" exec nomad-testkit sweep --wait 4m
  artifacts:
    # A green night too: GitLab compares its tests with the next one's.
    when: always
    paths: [nomad-artifacts]
    reports:
      junit: nomad-artifacts/junit.xml
      # A green night's AMIs, for later jobs: NIGHTLY_AMIS, and NIGHTLY_AMI or NIGHTLY_AMI_<ROLE>.
      dotenv: nomad-artifacts/amis.env
    expire_in: 1 week
    access: developer

# A job that loses its runner does not reach its after_script.
nomad-sweep:
  extends: .nomad-aws
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule" && $SWEEP == "only"
  script:
    # Nothing is changed in any other account, whatever credentials are found.
    - NOMAD_TESTKIT_AWS_ACCOUNT="$(echo "$AWS_ROLE_ARN" | cut -d ':' -f 5)" && export NOMAD_TESTKIT_AWS_ACCOUNT
    - (umask 077 && printf %s "$AWS_ID_TOKEN" > "$AWS_WEB_IDENTITY_TOKEN_FILE")
    - PATH="$PWD/.venv/bin:$PATH" exec nomad-testkit sweep --expired --region "$NOMAD_TESTKIT_REGION"
