from own_events import hidden_from_the_plugin

__all__ = ["hidden_from_the_plugin"]
