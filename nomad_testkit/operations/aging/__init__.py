"""Give a young cluster the state and the Raft snapshots of an old one, and read them back after an upgrade."""
