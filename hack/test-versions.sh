#!/usr/bin/env bash
# Usage: test-versions.sh [FLAG of go test...]
# Runs the packages SUITES of test/ or test/util/ on each of the Kubernetes VERSIONS, JOBS at a time, and prints what
# failed or was skipped. Everything is compiled once, like `make build` and so without the race detector. The logs stay
# in bin/versions.
set -euo pipefail
cd "$(dirname "$0")/.."

read -r -a versions <<<"${VERSIONS:-1.29 1.31 1.34 1.37 1.38}"
read -r -a suites <<<"${SUITES:-e2e integration cluster}" # the longest first
export out=$PWD/bin/versions
export KUBE_CACHE_MUTATION_DETECTOR=true
export TEST_INTEGRATION=1 # The test binaries run without go.sh, which would set this.

directory() { # directory SUITE
  if [[ -d test/util/$1 ]]; then echo "./test/util/$1"; else echo "./test/$1"; fi
}

# shellcheck disable=SC2317,SC2329 # xargs calls it
run() { # run FLAG... SUITE VERSION
  local suite=${*: -2:1} version=${*: -1} result=ok
  local log=$out/$version/$suite.log
  cd "$(directory "$suite")" || return
  CLUSTER_BIN=$out/$version/cluster "$out/$suite.test" -test.v -test.shuffle=on -test.timeout=40m -test.parallel=8 \
    "${@:1:$#-2}" >"$log" 2>&1 || result=FAIL
  printf '%-4s  %s  %-12s %4d passed %3d failed %3d skipped %5d s\n' "$result" "$version" "$suite" \
    "$(grep -c -e '--- PASS' "$log")" "$(grep -c -e '--- FAIL' "$log")" "$(grep -c -e '--- SKIP' "$log")" "$SECONDS"
  [[ $result == ok ]]
}
export -f directory run

details() { # details LOG: the tests that failed, and those that were skipped with their last message
  awk '
    /^=== / { test = $3 }
    sub(/^ +[a-z0-9_]+\.go:[0-9]+: /, "") { said[test] = $0 }
    /^ *--- SKIP/ { print "  skipped " $3 ": " said[$3] }
    /^ *--- FAIL/ { print "  FAILED  " $3 }
    /^(panic:|flag provided but not defined)/ { print "  FAILED  " $0 }
  ' "$1"
}

for version in "${versions[@]}"; do
  KUBERNETES=$version hack/cluster-binaries.sh --into "versions/$version/cluster"
done

echo "Compiling the tests."
packages=()
for suite in "${suites[@]}"; do
  packages+=("$(directory "$suite")")
done
hack/go.sh test -c -vet=off -ldflags '-s -w' -o "$out/" "${packages[@]}"
if [[ -z ${CSI_PROVISIONER:-} ]]; then
  export CSI_PROVISIONER=$out/csi-provisioner
  hack/go.sh build -ldflags '-s -w -X main.version=v0.0.0-test' -o "$CSI_PROVISIONER" ./cmd/csi-provisioner
fi

echo "Running ${suites[*]} on Kubernetes ${versions[*]}. The logs are bin/versions/VERSION/SUITE.log."
status=0
for suite in "${suites[@]}"; do
  printf '%s\n' "${versions[@]/#/$suite }"
done | xargs -L 1 -P "${JOBS:-2}" bash -c 'run "$@"' run "${@/#-/-test.}" || status=1

for version in "${versions[@]}"; do
  for suite in "${suites[@]}"; do
    details "$out/$version/$suite.log"
  done | sort | sed "1i Kubernetes $version"
done
exit $status
