#!/usr/bin/env bash
# Runs the linters. Their versions are pinned in hack/{tools,release}/go.mod; they are built from the module proxy.
set -euo pipefail
cd "$(dirname "$0")/.."
GOGC=${GOGC:-100} # with the value for compilers, golangci-lint takes 10 GB
source hack/build-flags.sh

status=0
tool() { go tool -modfile=hack/tools/go.mod "$@"; }

echo "golangci-lint (the first time it is built from source: about 3 minutes)"
tool golangci-lint run --allow-serial-runners || status=1
linter=$(tool -n golangci-lint)
(cd hack/release && "$linter" run --allow-serial-runners) || status=1

echo "actionlint: GitHub workflows"
go -C hack/release tool actionlint || status=1

echo "logcheck: contextual logging"
tool logcheck -config hack/logcheck.conf -check-contextual -check-with-helpers -check-key ./cmd/... ./pkg/... ./test/sweep || status=1

if command -v shellcheck >/dev/null; then
  echo "shellcheck"
  shellcheck .ci/run hack/*.sh deploy/*/*.sh || status=1
else
  echo "SKIPPED shellcheck: it is not installed; run 'make tools'"
fi
exit $status
