# Approval by a second person, up to that person's limit. The amount is stored with the payout, so a request cannot name a lower one.
# Write a payout's account, requester and amount in one write.
schema: |-
  use attributes

  caveat within(amount int, limit int) { amount <= limit }

  definition user {
      attribute limit: int
  }

  definition account {
      relation approver: user
  }

  definition payout {
      relation account: account
      relation requester: user
      attribute amount: int

      permission approve = (account->approver & within(amount, subject.limit)) - requester
  }
relationships: |-
  account:travel#approver@user:ada
  account:travel#approver@user:emil
  account:travel#approver@user:tom
  user:ada#limit@int:5000
  user:emil#limit@int:500
  payout:hotel#account@account:travel
  payout:hotel#requester@user:emil
  payout:hotel#amount@int:400
  payout:flight#account@account:travel
  payout:flight#requester@user:tom
  payout:flight#amount@int:900
assertions:
  assertTrue:
    - payout:hotel#approve@user:ada
    - payout:flight#approve@user:ada
  assertFalse:
    - payout:hotel#approve@user:emil  # his own payout
    - payout:flight#approve@user:emil  # above his limit
    - payout:hotel#approve@user:tom  # he has no limit
invariants:
  - "payout: approve & requester => nil"  # nobody approves their own payout
  - "payout: approve => account->approver"
  - "payout: approve => within(amount, subject.limit)"
