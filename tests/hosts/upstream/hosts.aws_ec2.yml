plugin: amazon.aws.aws_ec2
regions: [us-east-1]
filters:
  instance-state-name: running
  tag:Owner: ansible
hostnames: [instance-id]
keyed_groups:
  - key: tags.Role
    prefix: role
compose:
  ansible_host: public_ip_address
  ansible_user: "'admin'"
