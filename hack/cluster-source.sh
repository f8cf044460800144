#!/usr/bin/env bash
# Usage: cluster-source.sh DIR MINOR PROGRAM...
# Builds programs of the control plane from the Go module proxy into DIR, for cluster-binaries.sh. What is there and up
# to date stays.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/build-flags.sh

out=$PWD/$1 minor=$2
shift 2
module=hack/cluster
version=$(sed -n 's|^\tk8s.io/kubernetes \(v[0-9.]*\).*|\1|p' hack/cluster/go.mod)

# Prints the latest patch release of the minor version or, until there is one, its latest pre-release.
latest_version() {
  go -C "$module" list -m -f '{{.Version}}' "k8s.io/kubernetes@v$minor" 2>/dev/null ||
    go -C "$module" list -m -versions k8s.io/kubernetes | tr ' ' '\n' | grep -F "v$minor." | tail -n 1
}

# Writes a module like hack/cluster for another minor version.
use_other_version() {
  local upstream
  module=$out/module
  mkdir -p "$module"
  echo 'module cluster' >"$module/go.mod"
  version=$(latest_version) || {
    echo "Cannot get the source of Kubernetes $minor. Check the network, or choose another version with KUBERNETES=." >&2
    exit 1
  }
  upstream=$(go -C "$module" list -m -f '{{.GoMod}}' "k8s.io/kubernetes@$version")
  sed -e 's|^module .*|module cluster|' -e "s|=> ./staging/src/\(.*\)|=> \1 v0.${version#v1.}|" "$upstream" >"$module/go.mod"
  echo "That is Kubernetes $version."
  go -C "$module" mod edit -require "k8s.io/kubernetes@$version"
  go -C "$module" list -mod=mod -deps "${packages[@]}" >/dev/null # writes go.sum
}

build() { # build MODULE PACKAGE...: into $out
  local module=$1 new=$out/new stamped total
  shift
  stamped="-s -w -X k8s.io/component-base/version.gitVersion=$version"
  stamped+=" -X k8s.io/component-base/version.gitMajor=${minor%.*} -X k8s.io/component-base/version.gitMinor=${minor#*.}"
  rm -rf "$new"
  mkdir "$new"
  total=$(go -C "$module" list -deps "$@" | wc -l)
  # With -v, go prints the name of each package that it compiles.
  go -C "$module" build -v -ldflags "$stamped" -o "$new/" "$@" 2>&1 |
    awk -v total="$total" '/ / { print; next } ++n % 250 == 0 { printf "  %d of %d packages are compiled\n", n, total; fflush() }'
  [[ ! -f $new/server ]] || mv "$new/server" "$new/etcd"
  mv "$new"/* "$out/"
  rmdir "$new"
}

# What the programs are made from. If the stamp file says something else, they are out of date.
source="$(git hash-object hack/cluster/go.mod hack/cluster/go.sum hack/cluster-source.sh) $(go env GOVERSION)"
[[ -f $out/.stamp && $(<"$out/.stamp") == "$source" ]] || rm -rf "$out"
mkdir -p "$out"
echo "$source" >"$out/.stamp"

missing=() packages=()
for name in "$@"; do
  [[ ! -x $out/$name ]] || continue
  missing+=("$name")
  [[ $name == etcd ]] || packages+=("k8s.io/kubernetes/cmd/$name")
done
((${#missing[@]})) || exit 0

echo "Building ${missing[*]} from source (Kubernetes $minor)."
echo "The first time this takes 10 to 20 minutes on two cores and 3 GB of disk; later it comes from Go's build cache."
[[ ${missing[*]} != *etcd* ]] || build hack/cluster go.etcd.io/etcd/server/v3
if ((${#packages[@]})); then
  [[ $version == v$minor.* ]] || use_other_version
  build "$module" "${packages[@]}"
fi
