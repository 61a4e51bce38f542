# .github/workflows/nomad-release.yml: the embedded night, then a night on AWS, and the promotion of that night's AMI.
# An embedded AMI cannot be promoted; the first stage only keeps a broken change from costing money.
# It calls github-actions.yml and aws-github-actions.yml, at their places in README.md.
name: nomad-release

on:
  workflow_dispatch:

permissions: {}

jobs:
  embedded:
    uses: ./.github/workflows/nomad.yml
    # A called workflow has no secrets otherwise, such as those that you give your template or your checkout.
    secrets: inherit
    permissions:
      contents: read
      actions: read

  aws:
    needs: embedded
    uses: ./.github/workflows/nomad-aws.yml
    secrets: inherit
    permissions:
      contents: read
      id-token: write

  promote:
    needs: aws
    runs-on: ubuntu-24.04
    timeout-minutes: 55
    # Give it required reviewers. They have until the next green night, which deletes an AMI that is not promoted.
    environment: nomad-production
    concurrency: nomad-production
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
          cache: pip
      - name: Install nomad-testkit
        run: |
          python -m venv .venv
          .venv/bin/pip install --requirement requirements.txt
      # Not the night's role: this one has only iam-policy-promote.json.
      - name: Take the role
        uses: aws-actions/configure-aws-credentials@v6
        with:
          role-to-assume: ${{ vars.NOMAD_PROMOTE_ROLE_ARN }}
          aws-region: ${{ vars.NOMAD_TESTKIT_REGION }}
          role-session-name: nomad-promote-${{ github.run_id }}
      # Choose how production finds its AMI: --ssm-parameter, --name, --tag or --copy-as. For a set, see README.md.
      - name: Promote
        env:
          NIGHTLY_AMIS: ${{ needs.aws.outputs.amis }}
          ROLE_ARN: ${{ vars.NOMAD_PROMOTE_ROLE_ARN }}
          NOMAD_TESTKIT_REGION: ${{ vars.NOMAD_TESTKIT_REGION }}
        run: |
          read -ra amis <<< "$NIGHTLY_AMIS"
          account=$(cut -d ':' -f 5 <<< "$ROLE_ARN")
          exec .venv/bin/nomad-testkit promote "${amis[@]}" --target aws --aws-account "$account" \
            --ssm-parameter /amis/nomad
