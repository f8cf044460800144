#!/usr/bin/env bash
# Proves that the tree is tidy, formatted, generated, linted and links nothing unwanted. All checks run, whatever
# fails; it changes no file of the tree and installs nothing: tools pinned in hack/tools/go.mod are built into Go's cache.
set -uo pipefail
cd "$(dirname "$0")/.." || exit 1
GOGC=${GOGC:-100} # with the value for compilers, golangci-lint takes 10 GB
source hack/build-flags.sh

failed=()
skipped=()

check() { # check NAME COMMAND...
  local name=$1 started=$SECONDS
  shift
  echo "=== $name"
  if "$@"; then
    echo "--- ok: $name ($((SECONDS - started)) s)"
  elif [[ $? -eq 77 ]]; then # the command has said why it cannot check
    echo "--- SKIPPED: $name"
    skipped+=("$name (see above)")
  else
    echo "--- FAILED: $name ($((SECONDS - started)) s)"
    failed+=("$name")
  fi
}

tidy() {
  local status=0 modules=(. hack/tools hack/release) baseline
  baseline=$(sed -n 's/^baseline=//p' hack/apidiff.sh) || return 1
  # Tidying these two downloads all of Kubernetes, which no other check needs.
  for dir in hack/cluster hack/node; do
    if git diff --quiet "$baseline" -- "$dir"; then
      echo "$dir hasn't changed since the last release"
    else
      modules+=("$dir")
    fi
  done

  for dir in "${modules[@]}"; do
    if ! go -C "$dir" mod tidy -diff; then
      echo "$dir/go.mod is not tidy: run 'go -C $dir mod tidy'"
      status=1
    fi
  done
  return $status
}

formatted() {
  local linter diff
  linter=$(go tool -modfile=hack/tools/go.mod -n golangci-lint) || return 1
  # A file that cannot be parsed causes only a warning.
  diff=$("$linter" fmt --diff 2>&1) && [[ -z $diff ]] && return
  echo "$diff"
  echo "run 'make fmt'"
  return 1
}

generated() { go run ./hack/refdoc -check; }

unwanted() {
  # These double the size of the binary, and attract findings of vulnerability scanners.
  local large='^(k8s\.io/kubernetes|k8s\.io/apiserver|sigs\.k8s\.io/controller-runtime|html/template)(/|$)'
  # These import the informers of all API groups, which adds over a hundred packages to a build.
  local slow='^k8s\.io/client-go/(informers|tools/leaderelection)$'
  local packages package status=0
  packages=$(go list -deps ./cmd/...) || return 1
  for package in $packages; do
    if [[ $package =~ $large || $package =~ $slow ]]; then
      echo "csi-provisioner must not link $package"
      status=1
    fi
  done
  return $status
}

sources() { # It reads the index, which is what the next commit will have.
  if [[ ! -e .git ]]; then
    echo "this is not a git checkout"
    return 77
  fi
  # Each line becomes "SIZE STAGE<tab>KINDS<tab>PATH", and git calls the kind of a binary file "-text".
  git ls-files --stage --eol | cut -d' ' -f2- | git cat-file --batch-check='%(objectsize) %(rest)' |
    awk -F'\t' '$1 + 0 > 1024 * 1024 || $2 ~ /^i\/-text/ { print "binary, or larger than 1 MiB: " $3; found = 1 } END { exit found }'
}

rules() {
  if ! command -v promtool >/dev/null; then
    echo "promtool is not installed; run 'make tools'"
    return 77
  fi
  promtool check rules --lint-fatal deploy/monitoring/*.rules.yaml
}

check "only sources are committed" sources
check "modules are tidy" tidy
check "code is formatted" formatted
check "lint" hack/lint.sh
check "derived files are up to date" generated
check "the Go API and the stored formats are compatible" hack/apidiff.sh
check "no unwanted module is linked" unwanted
check "alert rules" rules

echo
[[ ${#skipped[@]} -eq 0 ]] || printf 'SKIPPED: %s\n' "${skipped[@]}"
if [[ ${#failed[@]} -gt 0 ]]; then
  printf 'FAILED: %s\n' "${failed[@]}"
  exit 1
fi
echo "verify: all is well"
