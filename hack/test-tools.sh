#!/usr/bin/env bash
# Puts helm, promtool and shellcheck into bin/tools, where the Makefile finds them. It needs no root. If it has no way to
# get a tool it says so and succeeds, and the checks that need that tool report that they are skipped.
set -euo pipefail
cd "$(dirname "$0")/.."

out=$PWD/bin/tools
mkdir -p "$out"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Each origin unpacks a package below $work, so that its programs are in usr/bin.
from_conda_forge() { # PACKAGE
  local client
  client=$(type -P micromamba || type -P mamba || type -P conda) || { echo "micromamba, mamba or conda must be on the PATH" && return 1; }
  "$client" create --yes --prefix "$work/usr" --override-channels --channel conda-forge "$1"
}

from_debian() ( # PACKAGE OLDER_NAME
  local apt=(apt-get -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work/cache" -o "APT::Sandbox::User=$(id -un)")
  cd "$work" && mkdir -p lists/partial cache && "${apt[@]}" update &&
    { "${apt[@]}" download "$1" || "${apt[@]}" download "$2"; } && dpkg-deb --extract ./*.deb .
)

get() { # get PROGRAM[MAJOR_VERSION] ORIGIN PACKAGE...
  local program=$1
  shift
  [[ ! -x $out/$program ]] || return 0
  rm -rf "${work:?}"/*
  if { "$@" && cp "$work/usr/bin/${program%[0-9]}" "$out/$program" && "$out/$program" --help; } >"$work/log" 2>&1; then
    echo "Installed bin/tools/$program."
  else
    rm -f "$out/$program"
    echo "WARNING: $program could not be installed. Unless it is on the PATH, its checks are SKIPPED:" >&2
    tail -n 5 "$work/log" | sed 's/^/  /' >&2
  fi
}

get helm from_conda_forge kubernetes-helm=4
get helm3 from_conda_forge kubernetes-helm=3
get shellcheck from_conda_forge shellcheck=0.11
# The package of conda-forge contains only the Prometheus server.
get promtool from_debian promtool prometheus
