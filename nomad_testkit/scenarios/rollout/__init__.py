"""The change that a rollout makes, and the rehearsal that judges it."""
