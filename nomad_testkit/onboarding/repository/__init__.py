"""Find the cluster, the Packer template and the jobs of a repository, for the ini file that `init` writes."""
