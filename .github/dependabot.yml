version: 2
updates:
- package-ecosystem: gomod
  directories: [/, /hack/release]
  schedule: {interval: weekly}
  # govulncheck scans these modules, so a vulnerability in an indirect dependency stops a release too.
  allow:
  - dependency-type: all
  groups:
    kubernetes: # These modules compile only in the same version.
      patterns: ["k8s.io/*", "sigs.k8s.io/*"]
    others:
      patterns: ["*"]
      exclude-patterns: ["k8s.io/*", "sigs.k8s.io/*"]
- package-ecosystem: gomod
  directories: [/hack/node, /hack/tools]
  schedule: {interval: weekly}
  # go.mod marks the module of a tool as indirect, and Dependabot leaves those alone unless they are named.
  allow:
  - dependency-type: direct
  - {dependency-name: github.com/containerd/containerd/v2, dependency-type: all}
  - {dependency-name: github.com/golangci/golangci-lint/v2, dependency-type: all}
  - {dependency-name: github.com/kubernetes-csi/external-resizer/v2, dependency-type: all}
  - {dependency-name: github.com/kubernetes-csi/external-snapshotter/v8, dependency-type: all}
  - {dependency-name: golang.org/x/exp, dependency-type: all}
  - {dependency-name: golang.org/x/perf, dependency-type: all}
  - {dependency-name: sigs.k8s.io/logtools, dependency-type: all}
  groups:
    kubernetes: # These modules compile only in the same version.
      patterns: ["k8s.io/*", "sigs.k8s.io/*"]
    others:
      patterns: ["*"]
      exclude-patterns: ["k8s.io/*", "sigs.k8s.io/*"]
- package-ecosystem: gomod
  directories: [/hack/cluster]
  schedule: {interval: weekly}
  allow:
  - dependency-type: direct
  - {dependency-name: github.com/onsi/ginkgo/v2, dependency-type: all}
  - {dependency-name: go.etcd.io/etcd/server/v3, dependency-type: all}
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
