#!/usr/bin/env bash
# Usage: baseline.sh COMMIT
# Builds the sidecar of an earlier commit as bin/baselines/COMMIT, unless that file exists. The upgrade tests run it.
# Exit code 77: the history lacks the commit.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=${1:-}
if [[ ! $commit =~ ^[0-9a-f]{7,40}$ ]]; then
  echo "baseline.sh: want the hash of a commit, got '$commit'. The build is kept, so a branch will not do." >&2
  exit 2
fi
binary=$PWD/bin/baselines/$commit
if [[ -x $binary ]]; then
  exit
fi
if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
  if [[ $(git rev-parse --is-shallow-repository 2>/dev/null) == true ]]; then
    echo "this shallow clone lacks the commit $commit: run \`git fetch --unshallow && make test-upgrade\`" >&2
  else
    echo "the commit $commit is missing: run \`make test-upgrade\` in a clone with the full history (see RELEASING.md)" >&2
  fi
  exit 77
fi

old=$(mktemp -d)
trap 'rm -rf "$old" "$binary.$$"' EXIT
git archive "$commit" | tar -x -C "$old"
# With today's flags, the libraries are compiled already.
GOWORK=off hack/go.sh -C "$old" build -ldflags "-s -w -X main.version=$commit" -o "$binary.$$" ./cmd/csi-provisioner
# Several test processes may build at once, and none may start a half-written file.
mv "$binary.$$" "$binary"
