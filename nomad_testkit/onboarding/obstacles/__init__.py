"""What will stop a repository's first night. Its files are only read: nothing is run, and no network is used."""
