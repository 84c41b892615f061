# Break-glass access: an engineer on call gets access to a production database for a short time.
# The relation `emergency` accepts only relationships with an expiration, so none can be forgotten.
schema: |-
  use expiration

  definition user {}

  definition team {
      relation on_call: user
  }

  definition database {
      relation team: team
      relation operator: user
      relation emergency: user with expiration
      relation banned: user

      permission break_glass = team->on_call - banned
      permission administer = (operator + (emergency & break_glass)) - banned
  }
relationships: |-
  database:orders#team@team:payments
  database:orders#operator@user:ada
  team:payments#on_call@user:emil
  team:payments#on_call@user:tom
  database:orders#emergency@user:emil[expiration:2999-01-01T00:00:00Z]
  database:orders#emergency@user:eve[expiration:2999-01-01T00:00:00Z]
assertions:
  assertTrue:
    - database:orders#administer@user:ada
    - database:orders#administer@user:emil
    - database:orders#break_glass@user:tom
  assertFalse:
    - database:orders#administer@user:tom  # he has not broken the glass
    - database:orders#administer@user:eve  # she is not on call
invariants:
  - "database: administer - operator => emergency & team->on_call"  # all other access expires, and ends with the shift
  - "database: administer & banned => nil"
