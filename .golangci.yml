# Settings of golangci-lint, for `make lint` and editors. hack/README.md says what to do about a finding.
version: "2"

run:
  relative-path-mode: cfg # The paths are the same in the module hack/release, and without .git.
  build-tags: [grpcnotrace, node] # Editors do not read hack/build-flags.sh.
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
    # One rule for each layer of pkg/README.md, from the bottom up; the compiler refuses cycles within a layer. A strict
    # rule forbids what it does not allow, and a file must pass each rule that matches it. Tests may use more.
    # No entry of a list may be a prefix of another: depguard would overlook the shorter one.
    depguard:
      rules:
        leaf:
          list-mode: strict
          files: ["**/pkg/{outcome,text,wellknown,internal/apierr,internal/backoff,internal/hint,internal/host}/*.go", "!$test"]
          allow:
            - $gostd
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - k8s.io/api/core/v1$
            - k8s.io/apimachinery/pkg/api/errors$
            - k8s.io/component-helpers/storage/volume$
        pure:
          list-mode: strict
          files:
            - "**/pkg/{provisioning,secret,source,topology,volume}/*.go"
            - "**/pkg/internal/{delay,deletions,directory,guard,intree,nodelocal,rebind,retention,undo}/*.go"
            - "!$test"
          allow:
            - $gostd
            - github.com/cespare/xxhash/v2$
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/kubernetes-csi/csi-lib-utils/accessmodes$
            - github.com/kubernetes-csi/external-snapshotter/client/v8/apis/
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - google.golang.org/protobuf/
            - k8s.io/api/
            - k8s.io/apimachinery/pkg/
            - k8s.io/component-helpers/
            - k8s.io/klog/v2$ # names of objects
            - k8s.io/utils/ptr$
            - sigs.k8s.io/gateway-api/apis/
            - github.com/csi-sidecars/external-provisioner/pkg/internal/backoff$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/delay$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/directory$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/guard$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/hint$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/intree$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/nodelocal$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/rebind$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/undo$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/provisioning$
            - github.com/csi-sidecars/external-provisioner/pkg/secret$
            - github.com/csi-sidecars/external-provisioner/pkg/source$
            - github.com/csi-sidecars/external-provisioner/pkg/topology$
            - github.com/csi-sidecars/external-provisioner/pkg/volume$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        engine:
          list-mode: strict
          files: ["**/pkg/{features,loop,readbatch,internal/jitter,internal/probe}/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/prometheus/client_golang/prometheus$
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - k8s.io/client-go/util/workqueue$
            - k8s.io/component-base/featuregate$
            - k8s.io/klog/v2$
            - k8s.io/utils/clock$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/backoff$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/jitter$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/probe$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
        # The half of the edge that speaks gRPC. It has no client of the API server.
        edge-grpc:
          list-mode: strict
          files: ["**/pkg/{driver,trace}/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/go-logr/logr$
            - github.com/kubernetes-csi/csi-lib-utils/
            - github.com/prometheus/client_golang/prometheus$
            - go.opentelemetry.io/otel
            - golang.org/x/time/rate$
            - google.golang.org/
            - k8s.io/apimachinery/pkg/util/sets$
            - k8s.io/component-base/metrics$
            - k8s.io/klog/v2$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/backoff$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/host$
            - github.com/csi-sidecars/external-provisioner/pkg/outcome$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        # This rule also holds for a new package, until another rule names it.
        edge:
          list-mode: strict
          files:
            - "**/pkg/**/*.go"
            - "!**/pkg/{app,audit,controllers,driver,election,explain,preflight,process,trace}/**"
            - "!**/pkg/internal/{caches,options,plugin,query,workload}/**"
            - "!$test"
          allow:
            - $gostd
            - github.com/cespare/xxhash/v2$
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/go-logr/logr$
            - github.com/kubernetes-csi/csi-lib-utils/accessmodes$
            - github.com/kubernetes-csi/external-snapshotter/client/v8/
            - github.com/prometheus/client_golang/prometheus$
            - golang.org/x/sync/
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - google.golang.org/protobuf/
            - k8s.io/
            - sigs.k8s.io/gateway-api/
            - github.com/csi-sidecars/external-provisioner/pkg/
          deny:
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/controllers, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/driver, desc: only package app connects the driver}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/election, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/internal/workload, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/process, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/segments, desc: declare an interface for what you need}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/trace, desc: the controllers begin and end spans}
        controllers:
          list-mode: strict
          files: ["**/pkg/controllers/**/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/kubernetes-csi/external-snapshotter/client/v8/
            - github.com/prometheus/client_golang/prometheus$
            - golang.org/x/sync/semaphore$
            - golang.org/x/sync/singleflight$
            - golang.org/x/time/rate$
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - google.golang.org/protobuf/
            - k8s.io/
            - sigs.k8s.io/gateway-api/
            - sigs.k8s.io/sig-storage-lib-external-provisioner/v13/
            - github.com/csi-sidecars/external-provisioner/pkg/
          deny:
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/driver, desc: declare an interface for what you need}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/election, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/internal/workload, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/nodedeployment, desc: declare an interface for what you need}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/process, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/segments, desc: declare an interface for what you need}
        process:
          list-mode: strict
          files: ["**/pkg/{election,process,internal/workload}/*.go", "!$test"]
          allow:
            - $gostd
            - github.com/prometheus/client_golang/prometheus
            - golang.org/x/time/rate$
            - k8s.io/
            - github.com/csi-sidecars/external-provisioner/pkg/election$
            - github.com/csi-sidecars/external-provisioner/pkg/internal/apierr$
            - github.com/csi-sidecars/external-provisioner/pkg/loop$
            - github.com/csi-sidecars/external-provisioner/pkg/text$
            - github.com/csi-sidecars/external-provisioner/pkg/wellknown$
        commands:
          list-mode: strict
          files:
            - "**/pkg/{audit,explain,preflight}/**"
            - "**/pkg/internal/{caches,options,plugin,query}/**"
            - "!$test"
          allow:
            - $gostd
            - github.com/container-storage-interface/spec/lib/go/csi$
            - github.com/spf13/
            - golang.org/x/term$
            - google.golang.org/grpc/codes$
            - google.golang.org/grpc/status$
            - k8s.io/
            - sigs.k8s.io/yaml$
            - github.com/csi-sidecars/external-provisioner/deploy$
            - github.com/csi-sidecars/external-provisioner/pkg/
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/controllers, desc: only package app runs controllers}]
        main:
          list-mode: strict
          files: ["**/cmd/**/*.go", "!**/test/**/*.go", "!$test"]
          allow: [$gostd, github.com/csi-sidecars/external-provisioner/pkg/app$]

        # The remaining rules cut across the layers.
        below-commands:
          list-mode: lax
          files:
            - "**/pkg/**/*.go"
            - "!**/pkg/{app,audit,explain,preflight}/**"
            - "!**/pkg/internal/{caches,options,plugin,query}/**"
            - "!$test"
          allow:
            - github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter/internal/
            - github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/
            - github.com/csi-sidecars/external-provisioner/pkg/controllers/shared$
          deny:
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/app, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/audit, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/controllers, desc: only package app runs controllers}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/explain, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/internal/caches, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/internal/plugin, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/internal/options, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/internal/query, desc: a higher layer}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/preflight, desc: a higher layer}
        # below-commands already keeps these packages from importing their controller.
        controller-internals:
          list-mode: lax
          files: ["**/pkg/controllers/*/internal/**/*.go", "!$test"]
          deny:
            - {pkg: github.com/container-storage-interface/spec, desc: only the controller itself calls the driver}
            - {pkg: google.golang.org/grpc$, desc: only the controller itself calls the driver}
        no-io:
          list-mode: lax
          files:
            - "**/pkg/{outcome,provisioning,secret,source,text,topology,volume,wellknown}/*.go"
            - "**/pkg/internal/{delay,deletions,directory,guard,plugin/waits,rebind,retention}/*.go"
            - "!$test"
          deny:
            - {pkg: context, desc: this package gets values and never waits}
            - {pkg: k8s.io/client-go, desc: this package does no I/O}
            - {pkg: net, desc: this package does no I/O}
            - {pkg: os/exec, desc: this package does no I/O}
            - {pkg: os/signal, desc: this package does no I/O}
            - {pkg: path/filepath, desc: this package does no I/O}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/cluster, desc: this package does no I/O}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/driver, desc: this package does no I/O}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/lookup, desc: this package does no I/O}
        deciding-files:
          list-mode: lax
          files:
            - "**/pkg/controllers/*/{checks,plan}.go"
            - "**/pkg/controllers/capacity/state.go"
            - "**/pkg/internal/plugin/deleted/{companions,plan,refusals,rescue,situation,step,successor,turns}.go"
            - "**/pkg/nodedeployment/{contention,order,topology}.go"
            - "**/pkg/operations/{classify,codec,content,names,operation,slot}.go"
          deny:
            - {pkg: context, desc: this file decides; other files read and write}
            - {pkg: k8s.io/client-go, desc: this file decides; other files read and write}
            - {pkg: k8s.io/klog/v2, desc: this file decides; its caller logs}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/cluster, desc: this file decides; other files read and write}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/loop, desc: this file decides; the controller returns the result}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/trace, desc: this file decides; the controller begins and ends spans}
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
        path-except: ^pkg/(wellknown|outcome|topology|secret|source|volume|provisioning|internal/delay|internal/directory|internal/guard|internal/rebind|internal/retention)/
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
