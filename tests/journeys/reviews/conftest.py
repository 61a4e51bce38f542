from support.labs.tutorial_ci import runner

__all__ = ["runner"]
