"""Keep the internet out of a configuration's security groups in an account: narrow its rules, or refuse its plan."""
