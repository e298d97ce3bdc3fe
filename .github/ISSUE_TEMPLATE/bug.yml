name: Bug
description: A command fails, a number looks wrong, or the documentation has an error.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        Please do not report a vulnerability here; SECURITY.md says how to do that in private.
        Everything below is public, so look for passwords and private names before you paste.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: For a number that looks wrong, please add what `harness explain` prints for it, as in `harness explain table5b:byol`.
    validations:
      required: true
  - type: textarea
    id: command
    attributes:
      label: The command and its output
      description: Include variables such as `PROFILE`, and any change that you made to a recipe or method.
      render: text
  - type: input
    id: version
    attributes:
      label: Version
      description: What `harness --version` prints, or in a checkout `git rev-parse HEAD`.
    validations:
      required: true
  - type: textarea
    id: doctor
    attributes:
      label: The machine
      description: What `harness doctor` prints for the same table and profile (in a checkout, `make doctor`).
      render: text
