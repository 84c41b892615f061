# An agent that acts for a person. It may read a document if the person may, and has delegated that folder to it.
# Ask about the agent and the person in one bulk check, and require both: the two answers come from one state.
schema: |-
  use expiration

  definition user {}

  definition agent {}

  definition folder {
      relation editor: user
      relation viewer: user
      relation delegate: agent with expiration

      permission edit = editor
      permission view = viewer + edit
  }

  definition document {
      relation parent: folder

      permission edit = parent->edit
      permission view = parent->view
      permission view_as_agent = parent->delegate
  }
relationships: |-
  folder:plans#editor@user:ada
  folder:salaries#viewer@user:ada
  folder:plans#delegate@agent:ada-assistant[expiration:2999-01-01T00:00:00Z]
  document:roadmap#parent@folder:plans
  document:payroll#parent@folder:salaries
assertions:
  assertTrue:
    - document:roadmap#view@user:ada
    - document:roadmap#view_as_agent@agent:ada-assistant
    - document:payroll#view@user:ada
  assertFalse:
    - document:payroll#view_as_agent@agent:ada-assistant  # Ada may, but has not delegated it
    - document:roadmap#edit@agent:ada-assistant
invariants:
  # quorate-ignore-warning: it is meant to hold by the types alone
  - "document: view_as_agent & (view + edit) => nil"  # an agent never has a person's permission by itself
