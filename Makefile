# `make help` lists the targets. Needed: Go, make, git, a C compiler for the race detector. All else is built or skipped loudly.

# make 3.81, which macOS has, ignores .SHELLFLAGS. Without pipefail, tee would hide a failed test.
SHELL := /usr/bin/env bash -euo pipefail
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

# go, or the program that the variable GO names, with the flags of hack/build-flags.sh.
RUN_GO := hack/go.sh
# `make tools` puts helm, promtool and shellcheck there.
export PATH := $(CURDIR)/bin/tools:$(PATH)
VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
BINARY := bin/csi-provisioner
IMAGE ?= csi-provisioner:$(VERSION)
# For `make release`: see RELEASING.md.
PLATFORMS ?= linux/amd64,linux/arm64,linux/arm/v7,linux/ppc64le,linux/s390x,darwin/arm64,windows/amd64
REPOSITORY ?= https://$(shell GOWORK=off $(RUN_GO) list -m)
DIST := dist
RELEASE = GOWORK=off $(RUN_GO) -C hack/release run . \
	-checkout='$(CURDIR)' -dist='$(abspath $(DIST))' -version='$(VERSION)' -repository='$(REPOSITORY)'
BUILD := $(RUN_GO) build
TAGS = $(shell $(RUN_GO) list -f '{{join context.BuildTags ","}}' unsafe)
# The programs that `make cluster-binaries` provides; empty for all.
CONTROL_PLANE ?=
# Arguments for every `go test`, such as TESTARGS='-run Delete -v'.
TESTARGS ?=
# What `make test` runs instead of its usual selection: some of SUITES, or packages such as ./pkg/process/loop.
PKG :=
SUITES := unit integration e2e cluster chaos upgrade benchmarks release
# What `make test` and `make test-long` add to each `go test`.
MODE :=
# -race for the race detector, which the tests then also build into the sidecar.
RACE :=
# `make verify` runs vet. The timeout, a package's, is for what hangs. With the race detector, test/e2e takes over half an hour on two busy cores.
TEST_FLAGS = -vet=off -timeout=60m $(MODE) $(RACE)
# Flags for the unit tests only. CI shuffles them, which would keep `make test` from using its cache.
UNIT_FLAGS ?=
# The directory in which `make test`, `make test-long` and `make test-race` collect the results of their suites.
RESULTS :=
GOTESTSUM := bin/gotestsum
RECORD = $(GOTESTSUM) --format=$(FORMAT) --hide-summary=skipped --jsonfile=$(RESULTS)/$@.json --raw-command --
FORMAT = $(if $(filter -v,$(TESTARGS)),standard-verbose,standard-quiet)
# Its argument, which is optional, is the directory in which go runs.
GO_TEST = $(if $(RESULTS),$(RECORD)) $(RUN_GO) $(1:%=-C %) test $(if $(RESULTS),-json) $(TEST_FLAGS)
# Go's test cache sees only the files of the repository. The tests read the checksums of the programs outside of it.
TEST = TEST_PROGRAMS="$$(cksum $$(type -P helm promtool "$${CSI_PROVISIONER:-}") $${CLUSTER_BIN:+"$$CLUSTER_BIN"/*} </dev/null)" \
	$(call GO_TEST)
TEST_LOG = bin/$@.log
# The logs of controllers bury a failure, so its first lines are repeated before the summary.
LOG_AND_SUMMARIZE = 2>&1 | tee $(TEST_LOG) && status=0 || { status=1; echo 'What failed, from $(TEST_LOG):'; \
	grep -E -A3 '^=== FAIL|^ *--- FAIL|^panic:|^WARNING: DATA RACE|\[build failed\]$$' $(TEST_LOG) | cut -c-300 || true; }; \
	echo 'For the tests that this target leaves out, run $(OTHER_TESTS:%=`make %` and )`make test-node` (as root).'; \
	cat $(OWN_RESULTS)/*.json | $(RUN_GO) run ./hack/testsummary -status=$$status | tee -a $(TEST_LOG); exit $$status
TEST_SUITES = $(MAKE) --jobs=2 --keep-going --old-file=build --old-file=cluster-binaries RESULTS=$(OWN_RESULTS)
OWN_RESULTS = bin/$@.results
CLEAR_RESULTS = rm -rf $(OWN_RESULTS) && mkdir -p $(OWN_RESULTS)
SLOWEST = echo 'The slowest tests:'; cat $(OWN_RESULTS)/*.json | $(GOTESTSUM) tool slowest --num=15 | sed 's,^[^ ]*/external-provisioner/,  ,'
PHASE = hack/phase.sh
# What the suites have in common is compiled first, or each would compile it.
COMMON := ./pkg/... ./test/util/kit ./test/util/manual
# Two packages at a time, each with a control plane of its own.
PARALLEL := 12
CLUSTER_TEST = $(TEST) -p=2 -parallel=$(PARALLEL) $(TESTARGS)
# The tests of test/e2e that run an earlier release.
UPGRADE := ^Test(Upgrade|Downgrade)
# What `make test-long` leaves to `make test`: the tests of test/e2e that -short doesn't change.
REPEATS :=
UNIT := ./cmd/... ./hack/... ./pkg/... ./test/sweep/... ./test/bench/... ./test/deploy/... ./test/util/fakeapi/... ./test/util/fixture/... ./test/util/golden/... ./test/memdriver/...
INTEGRATION := ./test/integration/... ./test/util/cluster/...
# `make test-long` repeats all unit tests with the race detector, except those that are listed here.
# These packages share no state between goroutines.
RACE_EXEMPT := cmd/csi-provisioner hack/refdoc hack/shorttests hack/testsummary test/deploy test/util/golden \
	$(addprefix pkg/,base/backoff base/outcome base/text cluster/apierr plugin/commands/audit plugin/waits plugin/workload setup/options) \
	$(addprefix pkg/,provisioning provisioning/rebind provisioning/retention) \
	$(addprefix pkg/,volume volume/delay volume/directory volume/remedy volume/secret volume/source)
# These are tests of scale, which the race detector makes very slow.
RACE_EXEMPT_TESTS := TestServedVolumesAreSmall TestEventSpamFilterOfManyObjects TestEncoderEvictsLongLists \
	TestYoungOrphansDoNotEndForTheirNumber TestRestartInRandomNamespaces TestAdviceInRandomNamespaces
RACE_UNIT = $$($(RUN_GO) list $(UNIT) | grep -v $(RACE_EXEMPT:%=-e '/external-provisioner/%$$'))
# Not in `make test`: they play random stories, or build programs and start many control planes.
LONG := ./test/duel ./test/demo ./test/artifact ./test/drivertest
# With -short, it plays only a few of its scenarios.
SHORT_PARITY = $(if $(filter -short,$(MODE)),./test/parity)
# Packages start in the order of their first mention, so the longest come first.
BESIDE_E2E = $(LONG) $$($(RUN_GO) list ./test/... | \
	grep -v -E '/test/(util/)?(artifact|bench|chaos|cluster|demo|deploy|drivertest|duel|e2e|fakeapi|fixture|golden|integration|memdriver|node|parity|sweep)(/|$$)')
# An informer object that is changed in place makes the tests panic. Not in the unit tests: the detector looks once a
# second, and theirs simulate days. Nor in `make test`: it copies each object in each process.
test-cluster test-integration test-e2e long-e2e race-cluster test-upgrade test-chaos: export KUBE_CACHE_MUTATION_DETECTOR = $(if $(filter -short,$(MODE)),false,true)

##@ Getting started

.PHONY: demo
# Without KEEP=1 the demo needs no more than these.
demo: CONTROL_PLANE = $(if $(filter-out 0,$(KEEP)),,etcd kube-apiserver kube-controller-manager)
demo: build cluster-binaries ## create and delete a PVC on a local control plane; KEEP=1 leaves it running
	@$(BUILD) -ldflags '-s -w' -o bin/ ./test/memdriver/cmd/memdriver ./test/demo
	@exec bin/demo $(if $(filter-out 0,$(KEEP)),--keep)

.PHONY: test
test: ## unit, integration and end-to-end tests, including their setup; unchanged tests are cached
ifdef PKG
$(foreach name,$(filter-out $(SUITES) ./%,$(PKG)),$(error PKG=$(name): use a path that starts with ./, or one of: $(SUITES)))
test: $(addprefix test-,$(filter $(SUITES),$(PKG))) $(if $(filter ./test/% ./...,$(PKG)),build cluster-binaries)
	@$(if $(filter ./%,$(PKG)),$(CLUSTER_TEST) $(filter ./%,$(PKG)))
else
test: OTHER_TESTS = test-long
test: build cluster-binaries $(GOTESTSUM)
	@$(CLEAR_RESULTS)
	@$(PHASE) '$@: compile' $(BUILD) $(COMMON)
	@# Linker, tests and tools collect garbage less often. The tests start the sidecar without GOGC.
	@{ status=0; \
		GOGC=$${GOGC:-400} $(PHASE) '$@: run' $(TEST_SUITES) MODE=-short LONG= test-cluster test-unit || status=1; \
		$(SLOWEST); exit $$status; \
	} $(LOG_AND_SUMMARIZE)
endif

$(GOTESTSUM): hack/tools/go.mod
	GOWORK=off $(BUILD) -modfile=hack/tools/go.mod -o $@ gotest.tools/gotestsum

.PHONY: build
build: ## the static binary bin/csi-provisioner, with its version
	$(BUILD) -ldflags '-s -w -X main.version=$(VERSION)' -o '$(BINARY)' ./cmd/csi-provisioner
	@# As an image has it. The linker writes through a mapping; the kernel may map such a file in bigger pieces: up to 1.4 MiB more are resident.
	@cp '$(BINARY)' '$(BINARY).new' && mv '$(BINARY).new' '$(BINARY)'
	@printf '$(BINARY) %s: %.1f MB stripped, %d modules linked in\n' '$(VERSION)' \
		"$$(wc -c < '$(BINARY)' | awk '{print $$1 / 1e6}')" "$$($(RUN_GO) version -m '$(BINARY)' | grep -c '^	dep	')"

.PHONY: help
help: ## list the targets (the default)
	@awk -F ':.*## ' 'sub(/^##@ /, "") {print (groups++ ? "\n" : "") $$0} \
		/^[a-z0-9-]+:.*## / {printf "  %-18s %s\n", $$1, $$2}' $(MAKEFILE_LIST)
	@printf '\n%s\n  %s\n' 'To run one package or suite, use `make test PKG=./pkg/process/loop`, or set PKG to one of:' '$(SUITES)'

##@ More tests and benchmarks

.PHONY: test-long test-race
test-long: ## the other tests that need no root, and the concurrent code with the race detector; all shuffled
test-long: OTHER_TESTS = test
test-long: E2E_MODE = --jobs=3 REPEATS="$$($(RUN_GO) run ./hack/shorttests test/e2e)"
test-race: ## all tests that need no root, shuffled and with the race detector
test-race: E2E_MODE = --jobs=1 RACE=-race PARALLEL=4
test-race: RACE_MODE = RACE_UNIT='$(UNIT)' RACE_EXEMPT_TESTS=
test-long test-race: build cluster-binaries $(GOTESTSUM)
	@$(CLEAR_RESULTS)
	@# The chaos tests run alone: on a starved machine the sidecar rightly gives up its lease, or goes on without a record.
	@{ status=0; long=($(TEST_SUITES) MODE=-shuffle=on); \
		$(PHASE) '$@: end-to-end, upgrade, parity' "$${long[@]}" $(E2E_MODE) AGAINST= UPDATE= race-compile long-e2e test-parity || status=1; \
		$(PHASE) '$@: race detector, release, benchmarks' "$${long[@]}" $(RACE_MODE) race-cluster race-unit test-release test-benchmarks || status=1; \
		$(PHASE) '$@: sweep' "$${long[@]}" RACE= ONE_IN=12 test-sweep || status=1; \
		$(PHASE) '$@: chaos' "$${long[@]}" RACE=-race test-chaos || status=1; \
		$(SLOWEST); exit $$status; \
	} $(LOG_AND_SUMMARIZE)

# These are the parts of `make test-long`.
.PHONY: long-e2e race-compile race-cluster race-unit
long-e2e: build cluster-binaries
	@$(TEST) -parallel=$(PARALLEL) -skip='^($(REPEATS))$$' $(TESTARGS) ./test/e2e
# The race detector needs its own build of every library. That gets the CPU time that waiting tests leave unused.
race-compile:
	@nice -n 19 $(RUN_GO) list -race -export -deps -test $(RACE_UNIT) $(INTEGRATION) $(BESIDE_E2E) ./test/chaos >/dev/null
race-cluster race-unit: RACE = -race
race-cluster: build cluster-binaries
	@$(TEST) -p=1 -parallel=4 $(TESTARGS) $(INTEGRATION) $(BESIDE_E2E)
race-unit:
	@$(TEST) -p=1 -skip="^($$(tr ' ' '|' <<<'$(RACE_EXEMPT_TESTS)'))\$$" $(TESTARGS) $(RACE_UNIT)

.PHONY: test-sweep
test-sweep: ONE_IN = 1
test-sweep: ## a fault or a user's action at every request, in simulated time; MATCH=<pattern> selects cases, CASE=<name> traces one
	@$(call GO_TEST,test/sweep) -v -timeout=0 -run='^Test$(if $(CASE),Replay,(Sweep|KnownWindows|ChurnLeavesNothingBehind))$$' \
		-sweep.one-in=$(ONE_IN) -sweep.match='$(value MATCH)' -sweep.case='$(CASE)'

.PHONY: test-parity
test-parity: cluster-binaries ## scenarios against the recorded outcomes of external-provisioner; AGAINST=<binary> runs that instead, UPDATE=1 records from it
	@# Without a package argument, go caches nothing and prints the closing line with the counts.
	@PARITY_AGAINST='$(AGAINST)' PARITY_UPDATE='$(UPDATE)' $(call GO_TEST,test/parity) -parallel=8 $(TESTARGS)

# `make test-SUITE` is short for `make test PKG=SUITE`. test/README.md describes the suites.
.PHONY: $(SUITES:%=test-%)

# Unit tests always run in full, because `make test-long` doesn't repeat all of them.
test-unit:
	@$(TEST) -short=false $(UNIT_FLAGS) $(TESTARGS) $(UNIT)

test-release:
	@$(RUN_GO) -C hack/release test -vet=off -shuffle=on $(TESTARGS) ./...

test-cluster: build cluster-binaries
	@$(CLUSTER_TEST) ./test/e2e $(INTEGRATION) $(SHORT_PARITY) $(BESIDE_E2E)

test-integration: cluster-binaries
	@$(CLUSTER_TEST) $(INTEGRATION)

test-e2e: build cluster-binaries
	@$(CLUSTER_TEST) ./test/e2e $(BESIDE_E2E)

test-upgrade: cluster-binaries
	@$(TEST) -count=1 -v -parallel=$(PARALLEL) -run='$(UPGRADE)' $(TESTARGS) ./test/e2e | grep -v '^=== '

test-benchmarks:
	@$(RUN_GO) test -vet=off -short -run='^$$' -bench=. -benchtime=1x \
		$$(grep -rl --include='*_test.go' '^func Benchmark' ./cmd ./pkg | xargs -n1 dirname | sort -u)

test-chaos: build cluster-binaries
	@$(TEST) -count=1 -parallel=4 $(TESTARGS) ./test/chaos

.PHONY: coverage
coverage: ## which statements of pkg/ the unit tests run, by package; bin/coverage/index.html shows the lines
	@rm -rf bin/coverage && mkdir -p bin/coverage
	@# The child processes of a test write to GOCOVERDIR, which go test would replace.
	@$(TEST) -coverpkg=./pkg/... -exec="env 'GOCOVERDIR=$(CURDIR)/bin/coverage'" ./pkg/... ./test/sweep \
		-args -test.gocoverdir='$(CURDIR)/bin/coverage' | sed 's/coverage: .*//'
	@# A package without statements gets no line of its own, so grep leaves it out.
	@$(RUN_GO) tool covdata percent -i=bin/coverage | grep -o -E 'pkg/[^[:space:]]+[[:space:]]+coverage: .*'
	@$(RUN_GO) tool covdata textfmt -i=bin/coverage -o=bin/coverage/profile.txt
	@$(RUN_GO) tool cover -html=bin/coverage/profile.txt -o=bin/coverage/index.html
	@$(RUN_GO) tool cover -func=bin/coverage/profile.txt | awk 'END {print "In all:", $$NF}'

.PHONY: deflake
deflake: build cluster-binaries ## the tests that changed since SINCE=<revision>, or all, 20 times (3 with a control plane) or COUNT times, shuffled and with the race detector
	@$(RUN_GO) run ./hack/deflake -since='$(SINCE)' $(COUNT:%=-count=%) $(COUNT:%=-slow-count=%) $(JOBS:%=-jobs=%) $(PACKAGES)

.PHONY: test-planted
test-planted: cluster-binaries ## plants faults one at a time, and names the test that catches each; FAULTS= selects some
	@$(RUN_GO) run ./test/planted $(FAULTS)

.PHONY: test-fuzz
# A count, because go can end a time limit with the error "context deadline exceeded".
FUZZTIME ?= 200000x
test-fuzz: ## fuzzes each Fuzz function with 200,000 inputs, or for FUZZTIME, and saves a failing input in the package's testdata/fuzz
	@# go fuzzes only one function at a time.
	@grep -r -o --include='*_test.go' '^func Fuzz[[:alnum:]_]*' cmd hack pkg test | sort | { failed=; \
		while IFS=': ' read -r file _ name; do \
			echo "$$name in $$file"; \
			$(RUN_GO) -C "$$(dirname "$$file")" test -vet=off -run='^$$' -fuzz="^$$name\$$" -fuzztime='$(FUZZTIME)' </dev/null || failed="$$failed $$name"; \
		done; \
		[ -z "$$failed" ] || { echo "Failed:$$failed"; exit 1; }; \
	}

.PHONY: test-versions
test-versions: ## integration and end-to-end tests on Kubernetes 1.29, 1.31, 1.34, 1.37 and 1.38; VERSIONS= selects some
	@hack/test-versions.sh $(TESTARGS)

.PHONY: test-driver test-driver-usage
test-driver: CONTROL_PLANE = etcd kube-apiserver kube-controller-manager
test-driver: test-driver-usage build cluster-binaries ## CSI_ADDRESS=<socket> CLASS=<file>: your driver while the sidecar is killed; creates real volumes
	@$(BUILD) -ldflags '-s -w' -o bin/ ./test/drivertest
	@exec bin/drivertest --csi-address='$(CSI_ADDRESS)' --class='$(CLASS)' $(PATIENCE:%=--patience=%) -- $(ARGS)
test-driver-usage:
	$(if $(and $(CSI_ADDRESS),$(CLASS)),,$(error Usage: make test-driver CSI_ADDRESS=/path/of/csi.sock CLASS=class.yaml))

.PHONY: bench
# The figures in the docs are measured on this control plane.
bench: export KUBERNETES ?= source
bench: build cluster-binaries ## what a volume costs on a real control plane (LOAD=<arguments>, LOAD=no skips this; AGAINST=<binary> compares), then micro benchmarks; BASE=<git revision> compares these
	@BASE='$(BASE)' LOAD='$(LOAD)' AGAINST='$(AGAINST)' hack/bench.sh

##@ Development

.PHONY: lint
lint: ## style, layers of packages, contextual logging, shell scripts
	@hack/lint.sh

.PHONY: fmt
fmt: ## format the code and order its imports
	$(RUN_GO) tool -modfile=hack/tools/go.mod golangci-lint fmt

.PHONY: generate
generate: ## regenerate the recorded help, docs/reference and docs/runbooks.md
	$(RUN_GO) test ./pkg/app -run 'AsRecorded$$' -update
	$(RUN_GO) run ./hack/refdoc

.PHONY: verify
verify: ## check that the tree is tidy, formatted, generated, linted and free of unwanted modules
	@hack/verify.sh

.PHONY: tools
tools: ## helm, promtool and shellcheck in bin/tools; without them, some checks are skipped
	@hack/test-tools.sh

.PHONY: cluster-binaries
cluster-binaries: ## the control plane in bin/cluster, prebuilt if possible; KUBERNETES=1.31 or KUBERNETES=source selects the version
	@hack/cluster-binaries.sh $(CONTROL_PLANE)

.PHONY: clean
clean: ## remove dist/ and bin/, but not the control plane or the tools
	rm -rf dist
	find bin -mindepth 1 -maxdepth 1 ! -name cluster ! -name kubernetes ! -name tools -exec rm -rf {} + 2>/dev/null || true

##@ A real node

.PHONY: node
node: build cluster-from-source node-binaries ## the demo with a real node, where pods write to volumes; needs Linux and root; KEEP=1 leaves it running
	@$(BUILD) -ldflags '-s -w' -o bin/ ./test/memdriver/cmd/memdriver ./test/demo
	@exec bin/demo --node $(if $(filter-out 0,$(KEEP)),--keep)

.PHONY: node-down
node-down: ## stop the test nodes on this machine, and clean up after killed ones
	@$(BUILD) -ldflags '-s -w' -o bin/ ./test/demo
	@bin/demo --node-down

.PHONY: test-node
test-node: build cluster-from-source ## `make node`, also interrupted; pods that use volumes; Kubernetes' storage suite; needs root
	@hack/node-binaries.sh suite
	@$(BUILD) -ldflags '-s -w' -o bin/node/ ./test/memdriver/cmd/memdriver
	@$(MAKE) release PLATFORMS=linux/$$($(RUN_GO) env GOARCH) DIST=bin/node/dist
	@$(RUN_GO) test -tags=$(TAGS),node -race -count=1 -vet=off -timeout=2h -p=1 $(TESTARGS) ./test/node/... ./test/demo/...

# A kubelet must not be newer than its control plane.
.PHONY: cluster-from-source
cluster-from-source:
	@KUBERNETES=source hack/cluster-binaries.sh

.PHONY: node-binaries
node-binaries: ## kubelet, containerd and other sidecars in bin/node, if outdated; the first build takes minutes
	@hack/node-binaries.sh

##@ Releases

# A checkout that has this directory builds its releases from there, and so needs no network.
MODULES := .cache/modules
download $(if $(wildcard $(MODULES)),release push): export GOMODCACHE = $(CURDIR)/$(MODULES)

.PHONY: download
download: ## fetch all that `make release` and `make push` need into the checkout, for a machine without internet
	GOWORK=off $(RUN_GO) mod download -modcacherw
	GOWORK=off $(RUN_GO) -C hack/release mod download -modcacherw

.PHONY: release
release: ## image, archives, manifests, SBOMs, krew manifest and checksums in dist/; PLATFORMS=linux/amd64 narrows it
	@$(RELEASE) build '$(PLATFORMS)'

.PHONY: push
push: ## upload the image of `make release` as IMAGE=REGISTRY/NAME:TAG
	@$(RELEASE) push '$(IMAGE)'

.PHONY: image
image: ## the image of the Dockerfile, built with docker, podman or buildah
	@hack/image.sh '$(IMAGE)' '$(VERSION)'
