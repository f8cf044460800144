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

skip() { # skip NAME REASON
  echo "=== $1"
  echo "--- SKIPPED: $1: $2"
  skipped+=("$1 ($2)")
}

tidy() {
  local status=0 modules=(. hack/tools hack/release) baseline
  baseline=$(sed -n 's/^baseline=//p' hack/apidiff.sh)
  # Tidying these two downloads all of Kubernetes, which no other check needs.
  for dir in hack/cluster hack/node; do
    if git diff --quiet "$baseline" -- "$dir" 2>/dev/null; then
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
  local diff
  diff=$(go tool -modfile=hack/tools/go.mod golangci-lint fmt --diff 2>&1) && [[ -z $diff ]] && return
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
  local packages found
  packages=$(go list -deps ./cmd/...) || return 1
  found=$(grep -E -e "$large" -e "$slow" <<<"$packages")
  if [[ -n $found ]]; then
    echo "csi-provisioner must not link:"
    echo "$found"
    return 1
  fi
}

sources() { # No file of the tree is a program that somebody built.
  local large
  large=$(git ls-files -z | xargs -0 -r find 2>/dev/null -maxdepth 0 -size +1024k)
  [[ -z $large ]] && return
  echo "larger than 1 MiB, so hardly a source: $large"
  return 1
}

rules() { promtool check rules deploy/monitoring/*.rules.yaml; }

check "only sources are committed" sources
check "modules are tidy" tidy
check "code is formatted" formatted
check "lint" hack/lint.sh
check "derived files are up to date" generated
check "the Go API and the stored formats are compatible" hack/apidiff.sh
check "no unwanted module is linked" unwanted
if ! compgen -G 'deploy/monitoring/*.rules.yaml' >/dev/null; then
  skip "alert rules" "there are none"
elif command -v promtool >/dev/null; then
  check "alert rules" rules
else
  skip "alert rules" "promtool is not installed; run 'make tools'"
fi
skip "known vulnerabilities" "the vulnerability database is not asked here; run 'govulncheck ./...' where it can be reached"

echo
[[ ${#skipped[@]} -eq 0 ]] || printf 'SKIPPED: %s\n' "${skipped[@]}"
if [[ ${#failed[@]} -gt 0 ]]; then
  printf 'FAILED: %s\n' "${failed[@]}"
  exit 1
fi
echo "verify: all is well"
