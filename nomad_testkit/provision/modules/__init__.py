"""Deploy an example.toml: plan upstream's modules as pure data, and apply the plan with boto3."""
