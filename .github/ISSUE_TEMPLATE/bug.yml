name: Bug report
description: Something does not work as documented.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Report vulnerabilities privately, as SECURITY.md describes. Never include keys or passwords.
  - type: textarea
    attributes:
      label: What happened, and what did you expect?
      description: Include the steps to reproduce it, the number of members, and the version of any JGroups members.
    validations:
      required: true
  - type: textarea
    attributes:
      label: Environment
      description: Paste the file that `rgroups doctor --report FILE` writes with your members' options, or give the version, system and stack.
      render: text
    validations:
      required: true
  - type: textarea
    attributes:
      label: Logs
      description: Paste the members' logs and the output of `rgroups status CLUSTER`.
      render: text
