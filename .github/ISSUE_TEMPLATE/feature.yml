name: Feature request
description: rgroups lacks something that you need.
labels: [enhancement]
body:
  - type: textarea
    attributes:
      label: What are you trying to do?
      description: Describe the task, and how you handle it today.
    validations:
      required: true
  - type: textarea
    attributes:
      label: Proposal
      description: If JGroups or another system has this feature, name it.
