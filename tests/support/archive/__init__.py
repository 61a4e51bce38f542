"""Earlier releases, and the script that archives one in tests/releases."""
