# A job for .gitlab-ci.yml: in the pipelines of a schedule, the checks, the audit and the harmless tests on an existing
# cluster. Nomad's and Consul's own variables, such as NOMAD_ADDR and NOMAD_TOKEN, are those of the project.
nomad-staging:
  # It must be one of your pipeline's stages, or GitLab rejects the whole pipeline. Later stages wait for this job.
  stage: test
  # It waits for no other job, and takes only the choice of a runner from the pipeline's defaults.
  needs: []
  inherit:
    default: [tags]
  image: python:3.15
  rules:
    - if: $CI_PIPELINE_SOURCE == "schedule"
  timeout: 20 minutes
  script:
    - pip install --requirement requirements.txt
    # What should be there: the runner is new every night, and would otherwise take what it finds for the whole cluster.
    - nomad-testkit connect staging --servers 3 --clients 12
    - nomad-testkit check --name staging
    - >-
      exec pytest --pyargs nomad_testkit.suite -m "connected or audit" --nomad-attach staging -ra
      --nomad-report nomad-artifacts/report.html --junitxml nomad-artifacts/junit.xml
  artifacts:
    when: always
    paths: [nomad-artifacts]
    reports:
      junit: nomad-artifacts/junit.xml
    expire_in: 1 week
    access: developer
