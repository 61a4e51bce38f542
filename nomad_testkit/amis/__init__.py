"""AMIs: build one with Packer, import, inspect, compare and keep it."""
