version: 2
updates:
- package-ecosystem: gomod
  directories: [/, /hack/node, /hack/release, /hack/tools]
  schedule: {interval: weekly}
  groups:
    kubernetes: # These modules compile only in the same version.
      patterns: ["k8s.io/*", "sigs.k8s.io/*"]
    others:
      patterns: ["*"]
      exclude-patterns: ["k8s.io/*", "sigs.k8s.io/*"]
- package-ecosystem: gomod
  directories: [/hack/cluster]
  schedule: {interval: weekly}
  ignore:
  - dependency-name: "k8s.io/*" # Their replace directives are updated by hand: see hack/README.md.
  groups:
    cluster:
      patterns: ["*"]
- package-ecosystem: github-actions
  directories: [/]
  schedule: {interval: weekly}
  groups:
    actions:
      patterns: ["*"]
- package-ecosystem: docker
  directories: [/]
  schedule: {interval: weekly}
