"""The disk that an AMI has on EC2: partitions, boot code and boot menu. Here its files are a directory."""
