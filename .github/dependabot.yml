# Monthly updates of the product's crates, of the packages for Python and Node.js, and of the workflows' actions. The tools and clients
# below tests/ are left out: their versions are part of what docs/reference/tested.md states.
version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: monthly
    groups:
      compatible:
        update-types: [minor, patch]
    # The pins. Cargo.toml gives the reason for each, and they are updated by hand.
    ignore:
      - dependency-name: bincode*
      - dependency-name: idna_adapter
      - dependency-name: krafka
      - dependency-name: openraft*
      - dependency-name: tonic-build
      - dependency-name: tonic-prost-build

  # A package's lowest supported version rises only if a new version falls outside its range.
  - package-ecosystem: pip
    directory: /src/sdk/python
    schedule:
      interval: monthly
    versioning-strategy: increase-if-necessary

  - package-ecosystem: npm
    directory: /src/sdk/typescript
    schedule:
      interval: monthly
    versioning-strategy: increase-if-necessary

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]
