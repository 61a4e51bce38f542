# What `tox -e lint` runs, before each commit: `pre-commit install`, in an environment with the dependency group `lint`.
repos:
  - repo: local
    hooks:
      - {id: ruff-check, name: ruff check, entry: ruff check, language: system, types_or: [python, pyi]}
      - {id: ruff-format, name: ruff format, entry: ruff format --check, language: system, types_or: [python, pyi]}
      - {id: mypy, name: mypy, entry: mypy, language: system, types: [python], pass_filenames: false}
      - id: python-of-hosts
        name: host scripts run on Python 3.8
        entry: vermin --target=3.8- --no-eval-annotations --no-parse-comments --no-tips --violations
        language: system
        files: ^nomad_testkit/(modules/host_scripts/.*|faults/delay_packets|ec2/machines/disk_tools|__init__)\.py$
      - id: github-workflow
        name: schema of the GitHub workflows
        entry: check-jsonschema --builtin-schema vendor.github-workflows
        language: system
        files: ^(examples/nightly/(review-)?github-actions|\.github/workflows/release)\.yml$
      - id: gitlab-ci
        name: schema of the GitLab pipeline
        entry: check-jsonschema --builtin-schema vendor.gitlab-ci
        language: system
        files: ^examples/nightly/(review-)?gitlab-ci\.yml$
