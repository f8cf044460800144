#!/usr/bin/env bash
# Fails if an exported name under pkg/ has changed incompatibly since the baseline. pkg/internal is exempt.
# Exit code 77: the history lacks the baseline, so that nothing was compared.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/build-flags.sh

baseline=03a1775ce465260694e1a44ffd984f4942a416d4

if ! git cat-file -e "$baseline^{commit}" 2>/dev/null; then
  echo "THE GO API IS NOT CHECKED: the history lacks the commit $baseline; run 'git fetch --unshallow'"
  exit 77
fi

apidiff=$(go tool -modfile=hack/tools/go.mod -n apidiff)
packages=$(go list -m)/pkg

# Reading an API takes most of the time. That of the baseline is kept, for each build of the tool.
api=bin/api-${baseline:0:7}-$(git hash-object "$apidiff")
if [[ ! -f $api ]]; then
  old=$(mktemp -d)
  trap 'rm -rf "$old"' EXIT
  git archive "$baseline" | tar -x -C "$old"
  (cd "$old" && "$apidiff" -m -w api "$packages")
  mkdir -p bin
  mv "$old/api" "$api"
fi
changes=$("$apidiff" -m -incompatible "$api" "$packages")
if [[ -n $changes ]]; then
  echo "$changes"
  echo "incompatible with ${baseline:0:7}: keep the old form in the package's deprecated.go, see CONTRIBUTING.md"
  exit 1
fi
