# Downloads the vendors' real cloud images, and builds an AMI from each: no other test has met them.
name: source images

on:
  schedule:
    - cron: "41 3 * * 1"
  workflow_dispatch:

permissions: {}

jobs:
  vendor:
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
        images: [ubuntu and not minimal, minimal, debian, amazon]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - name: Build from each image
        env:
          IMAGES: ${{ matrix.images }}
        run: sudo env CI=true "PATH=$PATH" python3 -m nomad_testkit.setup tox -e vendor-images -- -k "$IMAGES"
