# Settings of golangci-lint, run by `make lint`. hack/README.md says what to do about a finding.
version: "2"

run:
  relative-path-mode: gitroot # The same paths in the module hack/release.
  timeout: 15m

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

formatters:
  enable: [gci, gofmt]
  settings:
    gci:
      sections: [standard, default, localmodule]

linters:
  default: none
  enable:
    # Layers: what may be used where.
    - depguard
    - forbidigo
    # Errors: wrapped, not swallowed.
    - errcheck
    - errorlint
    - nilerr
    - nilnesserr
    # Cases: outcomes all handled, driver replies read safely.
    - exhaustive
    - gochecksumtype
    - protogetter
    # Contexts.
    - containedctx
    - contextcheck
    - fatcontext
    - noctx
    # Size.
    - funlen
    - gocognit
    - revive
    # Reading.
    - dupword
    - godoclint
    - godot
    - importas
    - loggercheck
    - misspell
    # Tests.
    - thelper
    - tparallel
    - usetesting
    # The rest.
    - bodyclose
    - gosec
    - govet
    - ineffassign
    - intrange
    - modernize
    - nolintlint
    - staticcheck
    - unconvert
    - unparam
    - unused

  settings:
    # A package imports only from the layers below, and within a layer only as drawn in pkg/README.md. Strict: what is
    # not allowed here is forbidden. Tests may use more.
    depguard:
      rules:
        leaf-wellknown:
          list-mode: strict
          files: ["**/pkg/wellknown/*.go", "!$test"]
          allow: [k8s.io/api/core/v1$, k8s.io/component-helpers/storage/volume$]
          deny: [{pkg: $gostd, desc: this package has only strings}]
        leaf-text:
          list-mode: strict
          files: ["**/pkg/text/*.go", "!$test"]
          allow: [$gostd]
          deny: &impure
            - {pkg: net, desc: this package does no I/O}
            - {pkg: os/exec, desc: this package does no I/O}
            - {pkg: os/signal, desc: this package does no I/O}
            - {pkg: path/filepath, desc: this package does no I/O}
        leaf-backoff:
          list-mode: strict
          files: ["**/pkg/internal/backoff/*.go", "!$test"]
          allow: [$gostd]
        leaf-apierr:
          list-mode: strict
          files: ["**/pkg/internal/apierr/*.go", "!$test"]
          allow: [$gostd, k8s.io/apimachinery/pkg/api/errors$]
        leaf-outcome:
          list-mode: strict
          files: ["**/pkg/outcome/*.go", "!$test"]
          allow:
            - $gostd
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
          deny: *impure
        pure:
          list-mode: strict
          files:
            - "**/pkg/topology/*.go"
            - "**/pkg/secret/*.go"
            - "**/pkg/source/*.go"
            - "**/pkg/internal/directory/*.go"
            - "!$test"
          allow: &pure
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - google.golang.org/protobuf/
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/component-helpers/
            - k8s.io/utils/ptr$
            - github.com/kubernetes-csi/external-snapshotter/client/v8/apis/
            - sigs.k8s.io/gateway-api/apis/
            - github.com/cespare/xxhash/v2$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
          deny: &impureWithContext
            - {pkg: context, desc: a pure package gets values and never waits}
            - {pkg: net, desc: this package does no I/O}
            - {pkg: os/exec, desc: this package does no I/O}
            - {pkg: os/signal, desc: this package does no I/O}
            - {pkg: path/filepath, desc: this package does no I/O}
        pure-volume:
          list-mode: strict
          files: ["**/pkg/volume/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/kubernetes-csi/csi-lib-utils/accessmodes$
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - google.golang.org/protobuf/
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/component-helpers/
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/secret$
            - github.com/csi-sidecars/external-provisioner/pkg/source$
            - github.com/csi-sidecars/external-provisioner/pkg/topology$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
          deny: *impureWithContext
        pure-provisioning:
          list-mode: strict
          files: ["**/pkg/provisioning/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/kubernetes-csi/external-snapshotter/client/v8/apis/
            - google.golang.org/grpc/codes$
            - google.golang.org/protobuf/proto$
            - k8s.io/utils/ptr$
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/klog/v2$ # names of objects
            - github.com/csi-sidecars/external-provisioner/pkg/internal/directory$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/backoff$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/secret$
            - github.com/csi-sidecars/external-provisioner/pkg/source$
            - github.com/csi-sidecars/external-provisioner/pkg/topology$
            - github.com/csi-sidecars/external-provisioner/pkg/volume$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
          deny: *impureWithContext
        pure-guard:
          list-mode: strict
          files: ["**/pkg/internal/guard/*.go", "**/pkg/internal/deletions/*.go", "!$test"]
          allow:
            - $gostd
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - github.com/csi-sidecars/external-provisioner/pkg/internal/directory$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/provisioning$
            - github.com/csi-sidecars/external-provisioner/pkg/volume$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
          deny: *impureWithContext
        # The deciding files of a controller keep to the rules of pure packages.
        controllers-pure-files:
          list-mode: lax
          files:
            - "**/pkg/controllers/*/plan.go"
            - "**/pkg/controllers/*/checks.go"
            - "**/pkg/controllers/capacity/state.go"
            - "**/pkg/nodedeployment/topology.go"
            - "**/pkg/nodedeployment/contention.go"
            - "**/pkg/nodedeployment/order.go"
          deny:
            - {pkg: context, desc: this file decides; other files read and write}
            - {pkg: k8s.io/client-go, desc: this file decides; other files read and write}
            - {pkg: k8s.io/klog/v2, desc: this file decides and returns notes; the controller logs them}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/cluster, desc: this file decides; other files read and write}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/loop, desc: this file decides; the controller returns the result}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/trace, desc: this file decides; the controller begins and ends spans}
        engine-loop:
          list-mode: strict
          files: ["**/pkg/loop/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/prometheus/client_golang/prometheus$
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - k8s.io/client-go/util/workqueue$
            - k8s.io/klog/v2$
            - k8s.io/utils/clock$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/backoff$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/jitter$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
        engine-readbatch:
          list-mode: strict
          files: ["**/pkg/readbatch/*.go", "!$test"]
          allow: [$gostd]
        engine-features:
          list-mode: strict
          files: ["**/pkg/features/*.go", "!$test"]
          allow: [$gostd, k8s.io/component-base/featuregate$, k8s.io/klog/v2$]
        edge-driver:
          list-mode: strict
          files: ["**/pkg/driver/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/kubernetes-csi/csi-lib-utils/
            - github.com/prometheus/client_golang/prometheus$
            - golang.org/x/time/rate$
            - google.golang.org/grpc
            - google.golang.org/protobuf/
            - k8s.io/apimachinery/pkg/util/sets$
            - k8s.io/component-base/metrics$
            - k8s.io/klog/v2$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/backoff$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        edge-cluster:
          list-mode: strict
          files: ["**/pkg/cluster/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/go-logr/logr$
            - github.com/prometheus/client_golang/prometheus$
            - k8s.io/
            - github.com/kubernetes-csi/external-snapshotter/client/v8/
            - sigs.k8s.io/gateway-api/
            - github.com/csi-sidecars/external-provisioner/pkg/internal/directory$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/apierr$
            - github.com/csi-sidecars/external-provisioner/pkg/events$
            - github.com/csi-sidecars/external-provisioner/pkg/loop$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/readbatch$
            - github.com/csi-sidecars/external-provisioner/pkg/source$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        edge-operations:
          list-mode: strict
          files: ["**/pkg/operations/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/prometheus/client_golang/prometheus$
            - golang.org/x/sync/errgroup$
            - google.golang.org/protobuf/
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/client-go/kubernetes/typed/coordination/v1$
            - k8s.io/client-go/metadata$
            - k8s.io/client-go/util/flowcontrol$
            - k8s.io/client-go/util/workqueue$
            - k8s.io/klog/v2$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/apierr$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/backoff$
            - github.com/csi-sidecars/external-provisioner/pkg/cluster$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/nodesweep$
            - github.com/csi-sidecars/external-provisioner/pkg/loop$
            - github.com/csi-sidecars/external-provisioner/pkg/provisioning$
            - github.com/csi-sidecars/external-provisioner/pkg/source$
            - github.com/csi-sidecars/external-provisioner/pkg/volume$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        # The deciding files of this package do no I/O.
        operations-pure-files:
          list-mode: lax
          files: ["**/pkg/operations/classify.go", "**/pkg/operations/codec.go", "**/pkg/operations/content.go", "**/pkg/operations/names.go", "**/pkg/operations/operation.go", "**/pkg/operations/slot.go"]
          deny:
            - {pkg: context, desc: this file decides; other files read and write}
            - {pkg: k8s.io/client-go, desc: this file decides; other files read and write}
            - {pkg: k8s.io/klog/v2, desc: this file decides; its caller logs}
        edge-segments:
          list-mode: strict
          files: ["**/pkg/segments/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - golang.org/x/sync/singleflight$
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/client-go/
            - k8s.io/klog/v2$
            - github.com/csi-sidecars/external-provisioner/pkg/loop$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/topology$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        # The one package that uses OpenTelemetry.
        edge-trace:
          list-mode: strict
          files: ["**/pkg/trace/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/go-logr/logr$
            - go.opentelemetry.io/otel$
            - go.opentelemetry.io/otel/attribute$
            - go.opentelemetry.io/otel/codes$
            - go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc$
            - go.opentelemetry.io/otel/propagation$
            - go.opentelemetry.io/otel/sdk/
            - go.opentelemetry.io/otel/semconv/
            - go.opentelemetry.io/otel/trace$
            - google.golang.org/genproto/googleapis/rpc/code$
            - google.golang.org/grpc
            - google.golang.org/protobuf/
            - k8s.io/klog/v2$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
        locate:
          list-mode: strict
          files: ["**/pkg/internal/diagnose/locate/*.go", "!$test"]
          allow:
            - $gostd
            - k8s.io/
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/csi-sidecars/external-provisioner/pkg/cluster$
            - github.com/csi-sidecars/external-provisioner/pkg/election$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/options$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/workload$
            - github.com/csi-sidecars/external-provisioner/pkg/lookup$
            - github.com/csi-sidecars/external-provisioner/pkg/operations$
            - github.com/csi-sidecars/external-provisioner/pkg/provisioning$
            - github.com/csi-sidecars/external-provisioner/pkg/volume$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        waits:
          list-mode: strict
          files: ["**/pkg/internal/diagnose/waits/*.go", "!$test"]
          allow:
            - $gostd
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/component-helpers/
            - k8s.io/utils/ptr$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/workload$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/directory$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/guard$
            - github.com/csi-sidecars/external-provisioner/pkg/operations$
            - github.com/csi-sidecars/external-provisioner/pkg/provisioning$
            - github.com/csi-sidecars/external-provisioner/pkg/source$
            - github.com/csi-sidecars/external-provisioner/pkg/volume$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
          deny: *impureWithContext
        workload:
          list-mode: strict
          files: ["**/pkg/internal/workload/*.go", "!$test"]
          allow:
            - $gostd
            - k8s.io/
            - github.com/csi-sidecars/external-provisioner/pkg/election$ # names of leases and their holders
        edge-nodesweep:
          list-mode: strict
          files: ["**/pkg/internal/nodesweep/*.go", "!$test"]
          allow:
            - $gostd
            - k8s.io/
            - github.com/csi-sidecars/external-provisioner/pkg/loop$
        edge-protection:
          list-mode: strict
          files: ["**/pkg/internal/protection/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/kubernetes-csi/external-snapshotter/client/v8/
            - k8s.io/
            - github.com/csi-sidecars/external-provisioner/pkg/cluster$
            - github.com/csi-sidecars/external-provisioner/pkg/source$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        edge-series:
          list-mode: strict
          files: ["**/pkg/series/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/prometheus/client_golang/prometheus$
            - k8s.io/apimachinery/pkg/types$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        # What is read and written on behalf of the controllers of volumes.
        edge-volumes:
          list-mode: strict
          files: ["**/pkg/events/*.go", "**/pkg/lookup/*.go", "**/pkg/internal/causes/*.go", "**/pkg/nodedeployment/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/cespare/xxhash/v2$
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/kubernetes-csi/external-snapshotter/client/v8/
            - golang.org/x/sync/singleflight$
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/client-go/
            - k8s.io/component-helpers/storage/ephemeral$
            - k8s.io/component-helpers/storage/volume$
            - k8s.io/klog/v2$
            - k8s.io/utils/ptr$
            - sigs.k8s.io/gateway-api/
            - github.com/csi-sidecars/external-provisioner/pkg/internal/directory$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/guard$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/apierr$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/backoff$
            - github.com/csi-sidecars/external-provisioner/pkg/cluster$
            - github.com/csi-sidecars/external-provisioner/pkg/events$
            - github.com/csi-sidecars/external-provisioner/pkg/lookup$
            - github.com/csi-sidecars/external-provisioner/pkg/loop$
            - github.com/csi-sidecars/external-provisioner/pkg/nodedeployment$
            - github.com/csi-sidecars/external-provisioner/pkg/operations$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/provisioning$
            - github.com/csi-sidecars/external-provisioner/pkg/source$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
            - github.com/csi-sidecars/external-provisioner/pkg/topology$
            - github.com/csi-sidecars/external-provisioner/pkg/volume$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        # No controller knows another, and none knows driver or segments: they declare what they need.
        controllers:
          list-mode: strict
          files: ["**/pkg/controllers/**/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/kubernetes-csi/external-snapshotter/client/v8/
            - github.com/prometheus/client_golang/prometheus$
            - golang.org/x/sync/semaphore$
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - google.golang.org/protobuf/
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/client-go/
            - k8s.io/component-base/metrics
            - k8s.io/component-helpers/
            - k8s.io/klog/v2$
            - k8s.io/utils/
            - sigs.k8s.io/gateway-api/
            - sigs.k8s.io/sig-storage-lib-external-provisioner/v13/
            - github.com/csi-sidecars/external-provisioner/pkg/internal/deletions$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/directory$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/guard$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/apierr$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/backoff$
            - github.com/csi-sidecars/external-provisioner/pkg/cluster$
            - github.com/csi-sidecars/external-provisioner/pkg/controllers/shared$
            - github.com/csi-sidecars/external-provisioner/pkg/events$
            - github.com/csi-sidecars/external-provisioner/pkg/features$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/causes$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/nodesweep$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/protection$
            - github.com/csi-sidecars/external-provisioner/pkg/lookup$
            - github.com/csi-sidecars/external-provisioner/pkg/loop$
            - github.com/csi-sidecars/external-provisioner/pkg/operations$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/provisioning$
            - github.com/csi-sidecars/external-provisioner/pkg/secret$
            - github.com/csi-sidecars/external-provisioner/pkg/series$
            - github.com/csi-sidecars/external-provisioner/pkg/source$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
            - github.com/csi-sidecars/external-provisioner/pkg/topology$
            - github.com/csi-sidecars/external-provisioner/pkg/trace$
            - github.com/csi-sidecars/external-provisioner/pkg/volume$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        election:
          list-mode: strict
          files: ["**/pkg/election/*.go", "!$test"]
          allow:
            - $gostd
            - golang.org/x/time/rate$
            - k8s.io/
            - github.com/csi-sidecars/external-provisioner/pkg/internal/apierr$
            - github.com/csi-sidecars/external-provisioner/pkg/loop$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        process:
          list-mode: strict
          files: ["**/pkg/process/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/prometheus/client_golang/prometheus
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/client-go/
            - k8s.io/component-base/
            - k8s.io/klog/v2$
            - k8s.io/utils/
            - github.com/csi-sidecars/external-provisioner/pkg/election$
            - github.com/csi-sidecars/external-provisioner/pkg/loop$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
        # The commands, and what they share with the sidecar, may use everything below the controllers.
        commands:
          list-mode: strict
          files:
            - "**/pkg/explain/*.go"
            - "**/pkg/audit/*.go"
            - "**/pkg/preflight/*.go"
            - "**/pkg/internal/diagnose/inflight/*.go"
            - "**/pkg/internal/diagnose/status/*.go"
            - "**/pkg/internal/query/*.go"
            - "**/pkg/internal/caches/*.go"
            - "**/pkg/internal/options/*.go"
            - "!$test"
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/spf13/
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - k8s.io/
            - sigs.k8s.io/yaml$
            - github.com/csi-sidecars/external-provisioner/deploy$
            - github.com/csi-sidecars/external-provisioner/pkg/
          deny:
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/controllers, desc: only package app runs controllers}
        main:
          list-mode: strict
          files: ["**/cmd/**/*.go", "!**/test/**/*.go", "!$test"]
          allow: [$gostd, github.com/csi-sidecars/external-provisioner/pkg/app$]
        product:
          list-mode: lax
          files: ["**/pkg/**/*.go", "**/cmd/**/*.go", "!**/test/**/*.go", "!$test"]
          deny:
            - {pkg: github.com/csi-sidecars/external-provisioner/test, desc: the product never imports its tests}
            - {pkg: k8s.io/kubernetes, desc: kept out of the binary}
            - {pkg: k8s.io/apiserver, desc: kept out of the binary}
            - {pkg: sigs.k8s.io/controller-runtime, desc: kept out of the binary}

    # The word before the colon says where a rule holds; see exclusions below.
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|Tick|NewTimer|NewTicker)$
          pkg: ^time$
          msg: "pure: time comes in as a value"
        - pattern: ^rand\.
          pkg: ^math/rand
          msg: "pure: randomness comes in as a value"
        - pattern: ^os\.([A-DF-Z]\w*|E[a-wyz]\w*|Exit|ExpandEnv|Executable)$
          pkg: ^os$
          msg: "pure: only os.Expand may enter"
        - pattern: ^time\.Sleep$
          pkg: ^time$
          msg: "product: ask the queue to wait"
        - pattern: ^context\.(Background|TODO)$
          pkg: ^context$
          msg: "pkg: the context comes in; only main makes one"
        - pattern: ^os\.(Getenv|LookupEnv|Environ)$
          pkg: ^os$
          msg: "pkg: the command line's Options read the environment, once"
        - pattern: ^klog\.(Info|Warning|Error|Fatal|Exit)(f|ln|S|SDepth|Depth|fDepth|lnDepth)?$
          pkg: ^k8s\.io/klog/v2$
          msg: "product: log through klog.FromContext(ctx)"
        - pattern: ^klog\.(V|TODO|Background)$
          pkg: ^k8s\.io/klog/v2$
          msg: "pkg: log through klog.FromContext(ctx)"
        - pattern: DefaultFeatureGate
          msg: "product: gates come in as features.Gates"
        - pattern: ^os\.Exit$
          pkg: ^os$
          msg: "main: only main.go and TestMain end the process"

    dupword:
      ignore: [any] # Comments with tables in them.
    errcheck:
      check-type-assertions: false
    exhaustive:
      # Enums of others grow with every release; a switch over ours names every case, also where it has a default.
      ignore-types:
        - ^(k8s\.io|github\.com/(container-storage-interface|kubernetes-csi|prometheus)|sigs\.k8s\.io|reflect|go|net/http|syscall|time)\b
    funlen:
      lines: 60
      statements: -1
      ignore-comments: true
    gocognit:
      min-complexity: 15
    godoclint:
      default: basic
      enable: [require-doc, start-with-name]
      options:
        require-doc:
          ignore-exported: false
          ignore-unexported: true
    godot:
      scope: toplevel
    gosec:
      excludes:
        - G101 # Takes every name with "secret" in it for a secret.
        - G104 # errcheck does it better.
    importas:
      no-unaliased: true
      alias:
        - {pkg: k8s.io/api/core/v1, alias: corev1}
        - {pkg: k8s.io/api/storage/v1, alias: storagev1}
        - {pkg: k8s.io/api/coordination/v1, alias: coordinationv1}
        - {pkg: k8s.io/api/rbac/v1, alias: rbacv1}
        - {pkg: k8s.io/apimachinery/pkg/apis/meta/v1, alias: metav1}
        - {pkg: k8s.io/apimachinery/pkg/api/errors, alias: apierrors}
        - {pkg: github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1, alias: snapv1}
        - {pkg: sigs.k8s.io/gateway-api/apis/v1beta1, alias: gatewayv1beta1}
    thelper:
      # Functions of a table and bubbles of synctest are parts of the test, no helpers of it.
      test: {begin: false}
      benchmark: {begin: false}
    usetesting:
      # A socket's path has to fit into 108 bytes; that of t.TempDir often does not.
      os-mkdir-temp: false
      os-create-temp: false
    nolintlint:
      require-explanation: true
      require-specific: true
      allow-unused: false
    revive:
      rules:
        - {name: argument-limit, arguments: [5]}
        - {name: context-as-argument, arguments: [{allow-types-before: "testing.TB,*testing.T,*testing.B"}]}
        - {name: blank-imports}
        - {name: dot-imports}
        - {name: error-naming}
        - {name: error-return}
        - {name: error-strings}
        - {name: indent-error-flow}
        - {name: package-comments}
        - {name: receiver-naming}
        - {name: superfluous-else}
        - {name: unexported-return}
        - {name: use-any}
        - {name: var-declaration}

  exclusions:
    generated: strict
    presets: [std-error-handling]
    rules:
      - linters: [forbidigo]
        path-except: ^pkg/(wellknown|outcome|topology|secret|source|volume|provisioning|internal/directory|internal/guard)/
        text: "pure:"
      - linters: [forbidigo]
        path: (_test\.go$|^test/|^hack/)
        text: "(pure|product|pkg):"
      - linters: [forbidigo]
        path: ^(cmd|pkg/app|pkg/internal/query)/
        text: "pkg:"
      - linters: [forbidigo]
        path: (/main\.go$|^pkg/app/command\.go$|_test\.go$)
        text: "main:"
      # A story told by a test may be long, and its helpers may take what they need.
      - linters: [funlen, gocognit, noctx, contextcheck, unparam, gosec, containedctx, bodyclose, protogetter, dupword]
        path: _test\.go$
      - linters: [revive]
        path: _test\.go$
        text: argument-limit
      # The names of tests are sentences already, and everybody knows what String returns.
      - linters: [godoclint]
        path: _test\.go$
        text: should have a godoc
      - linters: [godoclint]
        text: should have a godoc \("(String|Error|Unwrap)"\)
      # There a comment stands above a group of strings.
      - linters: [godoclint]
        path: ^pkg/wellknown/
        text: should start with symbol name
      # Timers, informer stores and gRPC servers call back without the context of whoever set them up.
      - linters: [contextcheck]
        text: (Record->isNew|AddHandler->guard|Serve->Serve\$1)
      # gRPC dictates how many arguments an interceptor takes.
      - linters: [revive]
        path: ^pkg/(driver/(exchange|metrics|redact)|trace/calls)\.go$
        text: argument-limit
      # Where a linter is off, its exceptions are no less true.
      - linters: [nolintlint]
        path: (_test\.go$|^(test|hack)/)
        text: is unused for linter
      # Programs and helpers of tests run what they are told to run.
      - linters: [gosec, noctx]
        path: ^(test|hack)/
