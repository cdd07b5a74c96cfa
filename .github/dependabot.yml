version: 2
updates:
  # One pull request for all modules, because interop and interop/browser must require at least what the main module does.
  # interop/kubernetes/components is updated by hand: its replace directives must name one release of Kubernetes.
  - package-ecosystem: gomod
    directories: [/, /interop, /interop/browser, /interop/common, /interop/nats, /interop/river]
    schedule: {interval: weekly}
    commit-message: {prefix: deps}
    groups:
      go:
        patterns: ["*"]

  - package-ecosystem: pip
    directories: [/clients/python]
    schedule: {interval: weekly}
    commit-message: {prefix: deps}

  - package-ecosystem: npm
    directories: [/clients/node]
    schedule: {interval: weekly}
    commit-message: {prefix: deps}

  - package-ecosystem: github-actions
    directories: [/]
    schedule: {interval: weekly}
    commit-message: {prefix: ci}
    groups:
      actions:
        patterns: ["*"]
