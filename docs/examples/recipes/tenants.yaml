# Tenants in one store. Every permission requires membership, so a wrong share leaks nothing, and one deletion removes a leaver.
schema: |-
  definition user {}

  definition tenant {
      relation admin: user
      relation member: user

      permission enter = member + admin
  }

  definition document {
      relation tenant: tenant
      relation editor: user
      relation viewer: user

      permission edit = (editor & tenant->enter) + tenant->admin
      permission view = (viewer & tenant->enter) + edit
  }
relationships: |-
  tenant:acme#admin@user:ada
  tenant:acme#member@user:bob
  tenant:globex#admin@user:eve
  document:plan#tenant@tenant:acme
  document:plan#viewer@user:bob
  document:plan#viewer@user:eve
assertions:
  assertTrue:
    - document:plan#edit@user:ada
    - document:plan#view@user:bob
  assertFalse:
    - document:plan#view@user:eve
invariants:
  - "document: view + edit => tenant->enter"
