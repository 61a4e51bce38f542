"""An AMI for each role: the places of a configuration that take AMIs, and which AMI each of them gets."""
