# Each ecosystem gets one pull request a month.
version: 2
updates:
  - package-ecosystem: pip
    directories: [/, /clients/python]
    schedule: { interval: monthly }
    groups: { python: { patterns: ["*"] } }
    # The lower bounds are tested, and applications rely on wide ranges.
    versioning-strategy: increase-if-necessary
    # raftsched uses private parts of these, so an update needs a review of their source.
    ignore:
      - dependency-name: lmdb
      - dependency-name: pysyncobj
  - package-ecosystem: npm
    directories: [/clients/typescript]
    schedule: { interval: monthly }
    groups: { npm: { patterns: ["*"] } }
    versioning-strategy: increase-if-necessary
  - package-ecosystem: gomod
    directories: [/clients/go]
    schedule: { interval: monthly }
    groups: { go: { patterns: ["*"] } }
  - package-ecosystem: maven
    directories: [/clients/java]
    schedule: { interval: monthly }
    groups: { java: { patterns: ["*"] } }
  - package-ecosystem: github-actions
    directories: [/]
    schedule: { interval: monthly }
    groups: { actions: { patterns: ["*"] } }
