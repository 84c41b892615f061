# Tests of the schema: quorate validate schema.yaml
schemaFile: schema.zed
relationships: |-
  organization:acme#admin@user:ada
  organization:acme#member@user:bob
  organization:acme#member@user:cleo
  note:plan#org@organization:acme
  note:plan#owner@user:bob
  note:plan#reader@user:eve
assertions:
  assertTrue:
    - note:plan#edit@user:bob
    - note:plan#edit@user:ada
  assertFalse:
    - note:plan#view@user:cleo  # a member, but not a reader
    - note:plan#view@user:eve   # a reader, but not a member
invariants:
  - "note: view => org->enter"  # no note is ever seen outside its tenant
  - "note: edit => view"
