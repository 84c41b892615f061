# Roles that customers define while the application runs. A role is an object; a relationship switches each of its rights on.
schema: |-
  definition user {}

  definition role {
      relation assignee: user
      relation can_view: user:*
      relation can_edit: user:*

      permission edit = assignee & can_edit
      permission view = (assignee & can_view) + edit
  }

  definition project {
      relation role: role

      permission edit = role->edit
      permission view = role->view
  }
relationships: |-
  role:apollo-auditor#can_view@user:*
  role:apollo-auditor#assignee@user:bob
  role:apollo-author#can_edit@user:*
  role:apollo-author#assignee@user:ada
  project:apollo#role@role:apollo-auditor
  project:apollo#role@role:apollo-author
assertions:
  assertTrue:
    - project:apollo#view@user:bob
    - project:apollo#edit@user:ada
  assertFalse:
    - project:apollo#edit@user:bob
    - project:apollo#view@user:eve
invariants:
  - "project: view => role->assignee"  # the wildcards let nobody in who has no role
  - "project: edit => view"
