# Groups within groups, and a ban that overrules them.
schema: |-
  definition user {}

  definition group {
      relation member: user | group#member
  }

  definition document {
      relation viewer: user | group#member
      relation banned: user | group#member

      permission view = viewer - banned
  }
relationships: |-
  group:backend#member@user:ada
  group:backend#member@user:bob
  group:engineering#member@group:backend#member
  document:design#viewer@group:engineering#member
  document:design#banned@user:bob
assertions:
  assertTrue:
    - document:design#view@user:ada
  assertFalse:
    - document:design#view@user:bob
    - document:design#view@user:eve
invariants:
  - "document: banned & view => nil"
