"""Jobs as users write them."""

SLEEPS = 'command = "/bin/sleep"\nargs = ["1000"]'
NO_SECOND_TRY = """
  restart {
    attempts = 0
    mode     = "fail"
  }
  reschedule {
    attempts  = 0
    unlimited = false
  }
"""
PERIODIC = 'type = "batch"\nperiodic {\ncron = "*/1 * * * * * *"\n}'


def hcl(config: str = SLEEPS, *, job: str = "", group: str = "", task: str = "") -> str:
    """Write a job of one small task."""
    return f"""
job "case" {{
  {job}
  group "one" {{
    {group}
    task "main" {{
      driver = "raw_exec"
      config {{
        {config}
      }}
      {task}
      resources {{
        cpu    = 20
        memory = 16
      }}
    }}
  }}
}}
"""
