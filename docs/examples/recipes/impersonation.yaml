# Impersonation by support: with a customer's consent, and for a limited time, a member of support sees what the customer sees.
# Check the permission of the member of support, not the customer's, so that the audit log names who really looked.
schema: |-
  use expiration

  definition user {}

  definition platform {
      relation support: user
  }

  definition account {
      relation platform: platform
      relation owner: user
      relation consent: user with expiration

      permission impersonate = consent & platform->support
      permission view = owner + impersonate
      permission pay = owner
  }

  definition invoice {
      relation account: account

      permission view = account->view
      permission pay = account->pay
  }
relationships: |-
  platform:main#support@user:emil
  platform:main#support@user:tom
  account:acme#platform@platform:main
  account:acme#owner@user:ada
  account:acme#consent@user:emil[expiration:2999-01-01T00:00:00Z]
  account:acme#consent@user:eve[expiration:2999-01-01T00:00:00Z]
  invoice:march#account@account:acme
assertions:
  assertTrue:
    - invoice:march#view@user:emil
    - invoice:march#pay@user:ada
  assertFalse:
    - invoice:march#pay@user:emil  # support only looks
    - invoice:march#view@user:tom  # no consent
    - invoice:march#view@user:eve  # she has left support
invariants:
  - "account: view - owner => consent & platform->support"
  - "invoice: pay => account->owner"
