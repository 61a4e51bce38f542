# .gitlab-ci.yml: your own tests on every push. They boot a whole cluster on the runner, which needs root.
nomad:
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
  timeout: 30 minutes
  variables:
    # Beside the checkout, which is on a volume: a host's overlay cannot be stacked on the container's.
    NOMAD_TESTKIT_CACHE: ${CI_PROJECT_DIR}.nomad-testkit/cache
    NOMAD_TESTKIT_STATE: ${CI_PROJECT_DIR}.nomad-testkit/state
  script:
    - apt-get -q update
    - apt-get -q install --yes --no-install-recommends ca-certificates git
    - python3 -m venv .venv
    - .venv/bin/pip install --requirement requirements.txt
    - export PATH="$PWD/.venv/bin:$PATH"
    - >-
      exec python3 -m nomad_testkit.setup
      pytest --nomad-report nomad-artifacts/report.html --junitxml nomad-artifacts/junit.xml
  after_script:
    - test "$CI_JOB_STATUS" != canceled || exec .venv/bin/nomad-testkit sweep --wait 4m
  artifacts:
    when: always
    paths:
      - nomad-artifacts
    reports:
      junit: nomad-artifacts/junit.xml
    expire_in: 1 week
    access: developer
