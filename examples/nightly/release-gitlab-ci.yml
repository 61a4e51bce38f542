# For .gitlab-ci.yml: the embedded night, then a night on AWS, and a manual job that promotes that night's AMI.
# An embedded AMI cannot be promoted; the first stage only keeps a broken change from costing money.
include:
  - local: .gitlab/nomad.yml # gitlab-ci.yml
  - local: .gitlab/nomad-aws.yml # aws-gitlab-ci.yml

nomad-aws:
  # A job cannot need one of a later stage, and this stage is the last of every pipeline.
  stage: .post
  needs:
    # Without its artifacts, which name the embedded AMI.
    - job: nomad-embedded
      artifacts: false

nomad-promote:
  extends: .nomad-aws
  stage: .post
  needs: [nomad-aws]
  timeout: 55 minutes
  resource_group: nomad-production
  # Protect it, so that only its deployers can start the job.
  environment:
    name: nomad-production
    action: start
  rules:
    # Start it before the next green night, which deletes an AMI that is not promoted.
    - if: ($CI_PIPELINE_SOURCE == "schedule" || $CI_PIPELINE_SOURCE == "web") && $SWEEP != "only"
      when: manual
      allow_failure: true
  script:
    # Not the night's role: this one has only iam-policy-promote.json.
    - export AWS_ROLE_ARN="$NOMAD_PROMOTE_ROLE_ARN"
    - (umask 077 && printf %s "$AWS_ID_TOKEN" > "$AWS_WEB_IDENTITY_TOKEN_FILE")
    # Choose how production finds its AMI: --ssm-parameter, --name, --tag or --copy-as. For a set, see README.md.
    - |
      read -ra amis <<< "$NIGHTLY_AMIS"
      account=$(cut -d ':' -f 5 <<< "$AWS_ROLE_ARN")
      exec .venv/bin/nomad-testkit promote "${amis[@]}" --target aws --aws-account "$account" \
        --ssm-parameter /amis/nomad
