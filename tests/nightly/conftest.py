from aws_nights import account
from tutorial_ci import runner

__all__ = ["account", "runner"]
