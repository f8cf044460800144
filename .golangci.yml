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
    # These rules keep the layers of pkg/README.md. A rule that is named after a folder lists the folders that may import it.
    # No entry of a list may be a prefix of another: depguard would overlook the shorter one.
    depguard:
      rules:
        app:
          files: ["**/pkg/**/*.go", "!**/pkg/app/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/app, desc: a higher layer}]
        plugin:
          files: ["**/pkg/**/*.go", "!**/pkg/{app,plugin}/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/plugin, desc: the sidecar imports nothing of the plugin}]
        controllers:
          files: ["**/pkg/**/*.go", "!**/pkg/{app,controllers}/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/controllers, desc: only package app runs controllers}]
        setup:
          files: ["**/pkg/**/*.go", "!**/pkg/{app,plugin,setup}/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/setup, desc: a higher layer}]
        driver:
          files: ["**/pkg/**/*.go", "!**/pkg/{app,plugin,setup,driver}/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/driver, desc: declare an interface for what you need}]
        cluster:
          files: ["**/pkg/**/*.go", "!**/pkg/{app,plugin,setup,controllers,cluster}/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/cluster, desc: a higher layer}]
        provisioning:
          files: ["**/pkg/**/*.go", "!**/pkg/{app,plugin,setup,controllers,cluster,provisioning}/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/provisioning, desc: a higher layer}]
        volume:
          files: ["**/pkg/**/*.go", "!**/pkg/{app,plugin,setup,controllers,cluster,provisioning,volume}/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/volume, desc: a higher layer}]
        # Everything may import base, and everything that isn't pure may import process.
        base:
          files: ["**/pkg/{base,cluster/apierr}/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/, desc: this package imports nothing of the module}]
        # The first exclusion below applies forbidigo's rules for pure code to the same folders.
        pure:
          list-mode: strict
          files: ["**/pkg/{base,provisioning,volume,cluster/apierr}/**", "!$test"]
          allow: [
            bytes$, cmp$, crypto/sha256$, encoding/, errors$, fmt$, hash/, iter$, maps$, math$, net/http$, os$, path$,
            regexp$, slices$, sort$, strconv$, strings$, sync$, time$, unicode, uuid$,
            github.com/container-storage-interface/spec/, github.com/kubernetes-csi/csi-lib-utils/accessmodes$,
            github.com/kubernetes-csi/external-snapshotter/client/v8/apis/, sigs.k8s.io/gateway-api/apis/,
            google.golang.org/grpc/codes$, google.golang.org/grpc/status$, google.golang.org/protobuf/,
            k8s.io/api/, k8s.io/apimachinery/, k8s.io/component-helpers/, k8s.io/klog/v2$, k8s.io/utils/ptr$,
            github.com/csi-sidecars/external-provisioner/pkg/base/,
            github.com/csi-sidecars/external-provisioner/pkg/provisioning,
            github.com/csi-sidecars/external-provisioner/pkg/volume,
          ]
        election:
          files: ["**/pkg/**/*.go", "!**/pkg/{app,plugin,setup}/**", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/pkg/cluster/election, desc: declare an interface for what you need}]
        between-controllers:
          list-mode: lax
          files: ["**/pkg/controllers/**/*.go", "!$test"]
          deny:
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/controllers, desc: controllers share only controllers/shared}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/process$, desc: only package app starts and stops the process}
          allow:
            - github.com/csi-sidecars/external-provisioner/pkg/controllers/deleter/internal/
            - github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/
            - github.com/csi-sidecars/external-provisioner/pkg/controllers/shared
        controller-internals:
          files: ["**/pkg/controllers/*/internal/**/*.go", "!$test"]
          deny:
            - {pkg: github.com/container-storage-interface/spec, desc: only the controller itself calls the driver}
            - {pkg: google.golang.org/grpc$, desc: only the controller itself calls the driver}
        product:
          files: ["**/pkg/**/*.go", "**/cmd/**/*.go", "!**/test/**/*.go", "!$test"]
          deny: [{pkg: github.com/csi-sidecars/external-provisioner/test, desc: the product never imports its tests}]
        # These files are in folders that do I/O, but leave it to other files.
        deciding-files:
          files:
            - "**/pkg/controllers/*/plan.go"
            - "**/pkg/controllers/capacity/state.go"
            - "**/pkg/{cluster/deletions,plugin/waits}/*.go"
            - "**/pkg/plugin/commands/deleted/{companions,hazards,obstacles,outlook,plan,refusals,rescue,risk,situation,stages,step,successor,turns}.go"
            - "**/pkg/cluster/nodedeployment/{contention,order,topology}.go"
            - "**/pkg/cluster/operations/{classify,codec,content,names,operation,slot}.go"
            - "!$test"
          deny:
            - {pkg: context, desc: this file decides; other files read and write}
            - {pkg: k8s.io/client-go, desc: this file decides; other files read and write}
            - {pkg: net, desc: this file decides; other files read and write}
            - {pkg: os, desc: this file decides; other files read and write}
            - {pkg: github.com/csi-sidecars/external-provisioner/pkg/cluster$, desc: this file decides; other files read and write}

    # The word before the colon says where a rule holds; see exclusions below.
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|Tick|NewTimer|NewTicker)$
          pkg: ^time$
          msg: "pure: time comes in as a value"
        - pattern: \.Now(Micro)?$
          pkg: ^k8s\.io/apimachinery/pkg/apis/meta/v1$|/timestamppb$
          msg: "pure: time comes in as a value"
        - pattern: .
          pkg: ^k8s\.io/apimachinery/pkg/util/(net|rand|uuid|wait)$
          msg: "pure: no waiting, randomness or I/O"
        - pattern: ^(fmt\.(Print|Scan)|http\.([^S]|S[^t])|print(ln)?$)
          msg: "pure: no I/O"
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
          msg: "product: gates come in as options.Gates"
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
        path-except: ^pkg/(base|provisioning|volume|cluster/apierr)/
        text: "pure:"
      - linters: [forbidigo]
        path: (_test\.go$|^test/|^hack/)
        text: "(pure|product|pkg):"
      - linters: [forbidigo]
        path: ^(cmd|pkg/app|pkg/plugin/query)/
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
        path: ^pkg/base/wellknown/
        text: should start with symbol name
      # Timers, informer stores and gRPC servers call back without the context of whoever set them up.
      - linters: [contextcheck]
        text: (Record->noteAndAllow|AddHandler->runGuarded|Serve->Serve\$1)
      # Users still have PVs with these in-tree volume sources.
      - linters: [staticcheck]
        text: ^SA1019. \(k8s\.io/api/core/v1\.PersistentVolume(Source|Spec)\)\.(AWSElasticBlockStore|AzureFile|Cinder|FlexVolume|GCEPersistentDisk) is deprecated
      # gRPC dictates how many arguments an interceptor takes.
      - linters: [revive]
        path: ^pkg/(driver/(exchange|metrics|redact)|process/trace/calls)\.go$
        text: argument-limit
      # Where a linter is off, its exceptions are no less true.
      - linters: [nolintlint]
        path: (_test\.go$|^(test|hack)/)
        text: is unused for linter
      # Programs and helpers of tests run what they are told to run.
      - linters: [gosec, noctx]
        path: ^(test|hack)/
