#!/usr/bin/env bash
# Measures what a volume costs on a real control plane: LOAD=no leaves that out, else LOAD has arguments for it, and
# AGAINST is another binary to compare with. Then runs all micro benchmarks ten times (COUNT changes that). With BASE
# set to a git revision, runs these there too, in a worktree of its own, and compares. All results stay in bin/bench.
# With -waits in LOAD, it measures only how long claims wait.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
mkdir -p bin/bench

run() { # run DIR FILE
  (cd "$1" && "$root/hack/go.sh" test -run='^$' -bench=. -benchmem -count="${COUNT:-10}" ./cmd/... ./pkg/...) | tee "$2"
}

if [[ ${LOAD:-} != no ]]; then
  hack/go.sh build -o bin/load ./test/bench
  # shellcheck disable=SC2086 # several arguments
  bin/load ${AGAINST:+-against "$AGAINST"} ${LOAD:-}
fi
if [[ ${LOAD:-} == *-waits* && -z ${BASE:-} ]]; then
  exit # the table stays on the screen
fi
run . "$root/bin/bench/new.txt"
if [[ -n ${BASE:-} ]]; then
  base=$(mktemp -d)
  trap 'git worktree remove --force "$base"' EXIT
  git worktree add --detach "$base" "$BASE"
  run "$base" "$root/bin/bench/base.txt"
  hack/go.sh tool -modfile=hack/tools/go.mod benchstat "$root/bin/bench/base.txt" "$root/bin/bench/new.txt"
fi
