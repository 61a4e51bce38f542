from support.labs.aws_nights import account
from support.labs.tutorial_ci import runner

__all__ = ["account", "runner"]
