"""The one reader of HCL 2 and its JSON syntax, for Terraform, Packer and jobs. It runs nothing."""
