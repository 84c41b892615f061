name: Bug report
description: Quorate fails, or does something other than the manual says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        **Do not report wrong access here.** If Quorate allows what it should deny, or revoked access comes back, report that
        privately, as [SECURITY.md](../security/policy) describes. That page lists what else counts as a vulnerability.
  - type: input
    id: version
    attributes:
      label: Version
      description: >-
        The output of `quorate --version`. If a client package, an edge or a connector is involved, add its version. Only the newest
        version gets fixes.
    validations:
      required: true
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Quote error messages in full.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: The schema, relationships and commands or requests. `quorate dev` starts a local cluster to try them on.
  - type: textarea
    id: deployment
    attributes:
      label: Deployment
      description: The number of nodes, how they run (systemd, Compose, Kubernetes), and any proxy or mesh in front of them.
  - type: textarea
    id: report
    attributes:
      label: Logs and the cluster's report
      description: >-
        `quorate cluster report` writes an archive with the status, settings and metrics. **The archive holds addresses, paths, and
        the names of your stores and API keys, and this issue is public.** Read the archive and your logs before you attach them.
