# A tag such as v0.2.0 is tested, built and published. Nothing has a password: the index trusts this workflow's identity.
name: release

on:
  push:
    tags: ["v*"]

# No job's token can do anything that the job does not ask for below.
permissions: {}

jobs:
  tests:
    uses: ./.github/workflows/tests.yml
    permissions:
      contents: read

  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: Install what a release is made with
        run: |
          python -m venv tools
          tools/bin/pip install "pip>=25.1"
          tools/bin/pip install --constraint .ci/constraints.txt --group release
      - name: Compare the tag with the version
        env:
          TAG: ${{ github.ref_name }}
        run: grep -qxF "version = \"${TAG#v}\"" pyproject.toml && grep -qF "## ${TAG#v} (20" CHANGELOG.md
      - name: Name this repository in the metadata
        run: .github/name-repository
      - name: Build twice, and compare
        run: |
          SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
          export SOURCE_DATE_EPOCH
          tools/bin/python -m build --outdir dist
          tools/bin/python -m build --outdir again
          diff --recursive dist again
          tools/bin/twine check --strict dist/*
      - name: List what the wheel brings along
        run: |
          python -m venv installed
          installed/bin/pip install dist/*.whl
          tools/bin/cyclonedx-py environment --pyproject pyproject.toml --output-reproducible \
            --output-file nomad-testkit.cdx.json installed/bin/python
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error
      - uses: actions/upload-artifact@v7
        with:
          name: sbom
          path: nomad-testkit.cdx.json
          if-no-files-found: error

  publish:
    needs: [tests, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    # The index's trusted publisher names this workflow and this environment, which should ask a person first.
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - uses: pypa/gh-action-pypi-publish@release/v1
