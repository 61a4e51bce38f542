from module_folders import folder_of_the_module
from own_events import hidden_from_the_plugin

__all__ = ["folder_of_the_module", "hidden_from_the_plugin"]
