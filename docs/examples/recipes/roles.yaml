# Fixed roles, each of which includes the one below it.
schema: |-
  definition user {}

  definition project {
      relation admin: user
      relation editor: user
      relation viewer: user

      permission manage = admin
      permission edit = editor + manage
      permission view = viewer + edit
  }
relationships: |-
  project:apollo#admin@user:ada
  project:apollo#viewer@user:bob
assertions:
  assertTrue:
    - project:apollo#edit@user:ada
    - project:apollo#view@user:bob
  assertFalse:
    - project:apollo#edit@user:bob
invariants:
  - "project: manage => edit"
  - "project: edit => view"
