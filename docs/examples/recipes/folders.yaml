# Folders pass their permissions down, to any depth.
schema: |-
  definition user {}

  definition folder {
      relation parent: folder
      relation editor: user
      relation viewer: user

      permission edit = editor + parent->edit
      permission view = viewer + edit + parent->view
  }

  definition document {
      relation parent: folder
      relation viewer: user

      permission edit = parent->edit
      permission view = viewer + parent->view
  }
relationships: |-
  folder:company#editor@user:ada
  folder:plans#parent@folder:company
  folder:plans#viewer@user:bob
  document:roadmap#parent@folder:plans
assertions:
  assertTrue:
    - document:roadmap#edit@user:ada
    - document:roadmap#view@user:bob
  assertFalse:
    - document:roadmap#edit@user:bob
    - folder:company#view@user:bob
invariants:
  - "folder: parent->view => view"
  - "document: edit => view"
