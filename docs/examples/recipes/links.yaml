# Sharing by link. The link is the subject; its id is a hash of the secret in the address.
schema: |-
  use expiration

  definition user {}

  definition link {}

  definition document {
      relation owner: user
      relation shared_link: link with expiration

      permission edit = owner
      permission view = shared_link + edit
  }
relationships: |-
  document:plan#owner@user:ada
  document:plan#shared_link@link:9f2c0a1b[expiration:2999-01-01T00:00:00Z]
assertions:
  assertTrue:
    - document:plan#view@link:9f2c0a1b
  assertFalse:
    - document:plan#edit@link:9f2c0a1b
    - document:plan#view@link:03be77d0
invariants:
  # quorate-ignore-warning: it is meant to hold by the types alone
  - "document: shared_link & edit => nil"  # no link can ever edit
