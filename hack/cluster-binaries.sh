#!/usr/bin/env bash
# Usage: [KUBERNETES=MINOR|source] cluster-binaries.sh [--into NAME] [PROGRAM...]
# Puts the control plane for tests, demo and benchmarks into bin/cluster: the named programs, or all
# five. Each comes from the first of KUBEBUILDER_ASSETS, conda-forge, the official releases and the
# source. Downloads and builds stay in bin/kubernetes, so that a change of version is quick.
set -euo pipefail
cd "$(dirname "$0")/.."

official_kubernetes=1.34.3
official_etcd=3.6.4
prebuilt_minor=${official_kubernetes%.*}
source_minor=$(sed -n 's|^[[:space:]]k8s.io/kubernetes v\([0-9]*\.[0-9]*\).*|\1|p' hack/cluster/go.mod)
programs=(etcd kube-apiserver kube-controller-manager kube-scheduler kubectl)
store=bin/kubernetes

out=bin/cluster
if [[ ${1:-} == --into ]]; then
  out=bin/${2:?--into needs the name of a directory in bin}
  shift 2
fi
missing=("$@")
(($#)) || missing=("${programs[@]}")
minor=${KUBERNETES:-} # empty while any version will do
assets=${KUBEBUILDER_ASSETS:-}
if [[ ! $minor =~ ^(1\.[0-9]+|source)?$ ]]; then
  echo "KUBERNETES=$minor: want a minor version such as $prebuilt_minor, or \"source\"." >&2
  exit 2
fi

take() { # take DIR ORIGIN: the missing programs that DIR has
  local name taken=() left=()
  for name in "${missing[@]}"; do
    if [[ -x $1/$name ]]; then
      ln -L "$1/$name" "$out.new/" 2>/dev/null || cp "$1/$name" "$out.new/" || exit
      taken+=("$name")
    else
      left+=("$name")
    fi
  done
  missing=(${left[@]+"${left[@]}"}) # Before bash 4.4, an empty array counts as unset.
  ((${#taken[@]} == 0)) || echo "  from $2: ${taken[*]}" >>"$out.new/.origins"
}

from_assets() {
  [[ -n $assets ]] || return 0
  local found
  if ! found=$("$assets/kube-apiserver" --version | grep -o -E 'v1\.[0-9]+'); then
    echo "WARNING: KUBEBUILDER_ASSETS is not used: $assets has no kube-apiserver that tells its version." >&2
  elif [[ -n $minor && $found != "v$minor" ]]; then
    echo "KUBEBUILDER_ASSETS is not used: it has Kubernetes ${found#v}, not $minor."
  else
    minor=${found#v} # the controllers must not be newer than the API server
    take "$assets" "KUBEBUILDER_ASSETS ($assets)"
  fi
}

# download CLIENT MINOR DIR: creates DIR only if its programs run outside of their conda environment.
download() (
  local work=$PWD/$3.new
  trap 'rm -rf "$work"' EXIT
  rm -rf "$work" && mkdir -p "$work/bin" &&
    "$1" create --yes --prefix "$work/env" --override-channels --channel conda-forge \
      "kubernetes-server=$2" "kubernetes-client=$2" etcd &&
    cp "${programs[@]/#/$work/env/bin/}" "$work/bin/" &&
    "$work/bin/etcd" --version && "$work/bin/kube-apiserver" --version &&
    mv "$work/bin" "$3"
)

from_conda_forge() {
  local version=${minor:-$prebuilt_minor} client
  local dir=$store/conda-forge-$version
  if [[ ! -d $dir ]]; then
    client=$(type -P micromamba || type -P mamba || type -P conda) || return 0
    echo "Downloading Kubernetes $version and etcd from conda-forge with ${client##*/}."
    if ! download "$client" "$version" "$dir" >"$dir.log" 2>&1; then
      echo "WARNING: got no Kubernetes $version from conda-forge. The end of $dir.log:" >&2
      tail -n 5 "$dir.log" | sed 's/^/  /' >&2
      return
    fi
  fi
  minor=$version
  take "$dir" conda-forge
}

take_official() { # take_official PROJECT VERSION MIRROR_VARIABLE PROGRAM...: all of them, or none
  local dir=$store/official-$1-$2
  if ! hack/cluster-download.sh "$dir" "$2" "${@:4}"; then
    echo "WARNING: got no official release of $1 $2; falling back to source." >&2
    echo "To download it instead, fix the cause or set $3, remove $out, and try again." >&2
    return 1
  fi
  take "$dir" "the official releases"
}

from_official() {
  if [[ $(go env GOHOSTOS) != linux ]]; then
    echo "Kubernetes releases its servers only for Linux; falling back to source."
    return
  fi

  local version=${minor:-$prebuilt_minor} name kubernetes=()
  [[ $version != "$prebuilt_minor" ]] || version=$official_kubernetes
  for name in "${missing[@]}"; do
    [[ $name == etcd ]] || kubernetes+=("$name")
  done
  if ((${#kubernetes[@]})); then
    take_official kubernetes "$version" KUBERNETES_MIRROR "${kubernetes[@]}" || return 0
  fi
  minor=${minor:-$prebuilt_minor}

  # etcd comes from another host. If only that one fails, there is no need to compile Kubernetes.
  ((${#missing[@]} == 0)) || take_official etcd "$official_etcd" ETCD_MIRROR etcd || true
}

from_source() {
  minor=${minor:-$source_minor}
  hack/cluster-source.sh "$store/source-$minor" "$minor" "${missing[@]}"
  take "$store/source-$minor" source
}

up_to_date() {
  local name
  [[ -f $out/.stamp && $(<"$out/.stamp") == "$request" ]] || return 1
  for name in "${missing[@]}"; do
    [[ -x $out/$name ]] || return 1
  done
}

request="$minor $assets $(git hash-object hack/cluster/go.{mod,sum} hack/cluster-{binaries,source}.sh) $(go env GOVERSION)"
if ! up_to_date; then
  # The old control plane stays until the new one is complete.
  trap 'rm -rf "$out.new"' EXIT
  rm -rf "$out.new"
  mkdir -p "$out.new" "$store"
  origins=(from_assets from_conda_forge from_official from_source)
  [[ $minor != source ]] || minor='' origins=(from_source)
  for origin in "${origins[@]}"; do
    ((${#missing[@]} == 0)) || "$origin"
  done
  echo "$minor" >"$out.new/.version"
  echo "$request" >"$out.new/.stamp"
  rm -rf "$out"
  mv "$out.new" "$out"
fi
echo "The control plane in $out is Kubernetes $(<"$out/.version")"
cat "$out/.origins"
