#!/usr/bin/env bash
# Fails if the Go API, as CONTRIBUTING.md defines it, has changed incompatibly since the baseline.
# Also fails if the golden file of a stored format has been edited or removed since then.
# Exit code 77: the history lacks the baseline, so that nothing was compared.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/build-flags.sh

# The last release. verify.sh reads this line too.
baseline=b18d224d0b8eb109cb743f35b7bf4d1866732c53

# Unlike -e, --batch-check tells a missing commit from an error of git.
found=missing
[[ ! -e .git ]] || found=$(git cat-file --batch-check <<<"$baseline")
if [[ $found == *missing ]]; then
  echo "THE GO API IS NOT CHECKED: the history lacks the commit $baseline; in a shallow clone, run 'git fetch --unshallow', or else see RELEASING.md"
  exit 77
fi

apidiff=$(go tool -modfile=hack/tools/go.mod -n apidiff)
packages=$(go list -m)/pkg

# apidiff names each internal package on stderr, which would bury the findings.
quiet_apidiff() { { "$apidiff" "$@" 2>&1 >&3 | sed '/^Ignoring internal package/d' >&2; } 3>&1; }

# Reading an API takes most of the time. That of the baseline is kept, for each build of the tool.
api=bin/api-${baseline:0:7}-$(git hash-object "$apidiff")
if [[ ! -f $api ]]; then
  old=$(mktemp -d)
  trap 'rm -rf "$old"' EXIT
  git archive "$baseline" | tar -x -C "$old"
  (cd "$old" && quiet_apidiff -m -w api "$packages")
  mkdir -p bin
  mv "$old/api" "$api"
fi
report=$(quiet_apidiff -m -incompatible "$api" "$packages")

# The API is package app, one constant, and the fields of the types in app's options.
types='cluster\.Limits|driver\.Timeouts|provisioning\.(Settings|Capabilities)|volume\.(NameTemplate|ClaimKeys|Keys)'
in_api="^- (\./pkg/(app\.[^,:]+|process\.ServiceAccountDir|($types)(\.[[:alnum:]]+)?)|package .*/pkg/(app|cluster|driver|process|provisioning|volume)): "
# The methods of those types are not part of it, but apidiff spells a method like a field.
methods=$(git grep -E '^func \([a-z]+ [A-Z][[:alnum:]]*\) [A-Z]' "$baseline" -- pkg/{cluster,driver,provisioning,volume} |
  sed -E 's|^[^:]*:(pkg/[a-z]+)/[^:]*:func \([a-z]+ ([[:alnum:]]+)\) ([[:alnum:]]+).*|- ./\1.\2.\3: |')

# grep exits with 1 if it selects no line, and with 2 after an error.
filter() { grep "$@" || (($? == 1)); }
incompatible=$(filter -E -e "$in_api" <<<"$report" | filter -v -F -e "$methods")

status=0
if [[ -n $incompatible ]]; then
  echo "$incompatible"
  echo "this breaks programs that embed ${baseline:0:7}, see CONTRIBUTING.md"
  if grep -q 'old is comparable' <<<"$incompatible"; then
    echo "  to keep a struct comparable, make its new slice, map or function field a pointer, such as *[]string"
  fi
  status=1
fi

# Packages can move, so a golden file is recognized by its name and content, in any testdata directory.
stored=$(git ls-tree -r "$baseline" -- pkg | grep -E '/testdata/.*\.json$|/directory/testdata/')
while read -r _ _ blob file; do
  candidates=$(find pkg -path "*/testdata/${file#*/testdata/}" -exec git hash-object {} +)
  if [[ $candidates != *"$blob"* ]]; then
    echo "${file##*/} was edited or removed, but clusters still hold its format"
    echo "  restore it from 'git show ${baseline:0:7}:$file', and add a golden file for the new form"
    status=1
  fi
done <<<"$stored"
exit $status
