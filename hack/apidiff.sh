#!/usr/bin/env bash
# Fails if an exported name under pkg/ has changed incompatibly since the baseline, or is new and not listed in
# api-additions.txt. A type under pkg/internal counts if an exported signature or field uses it.
# Also fails if the golden file of a stored format has been edited or removed since then.
# Exit code 77: the history lacks the baseline, so that nothing was compared.
set -euo pipefail
cd "$(dirname "$0")/.."
source hack/build-flags.sh

# The last release. verify.sh reads this line too.
baseline=2be2391d24dcdd56d43c4a3b718029de3af0458d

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
report=$(quiet_apidiff -m "$api" "$packages")

section() { # section HEADING: the changes below that heading of the report
  awk -v heading="$1" '/^[A-Za-z]+ changes:$/ { inside = ($0 == heading) } inside && sub(/^- /, "")' <<<"$report"
}

status=0
incompatible=$(section 'Incompatible changes:')
if [[ -n $incompatible ]]; then
  echo "$incompatible"
  echo "incompatible with ${baseline:0:7}, see CONTRIBUTING.md:"
  if grep -q 'old is comparable' <<<"$incompatible"; then
    echo "  to keep a struct comparable, make its new slice, map or function field a pointer, such as *[]string"
  fi
  if grep -q -v 'old is comparable' <<<"$incompatible"; then
    echo "  keep the old form of a changed or removed name in the package's deprecated.go"
  fi
  status=1
fi

listed=$(sort -u hack/api-additions.txt)
unlisted=$(section 'Compatible changes:' | sed 's/: added$//' | sort -u | comm -23 - <(echo "$listed"))
if [[ -n $unlisted ]]; then
  echo "$unlisted"
  echo "new since ${baseline:0:7}: unexport it or move it to pkg/internal; if other programs need it, list it in hack/api-additions.txt"
  status=1
fi

stored=('pkg/*/testdata/*.json' pkg/internal/directory/testdata)
rewritten=$(git diff --name-only --find-renames=100% --diff-filter=MD "$baseline" -- "${stored[@]}")
if [[ -n $rewritten ]]; then
  echo "$rewritten"
  echo "clusters still hold this format: run 'git checkout ${baseline:0:7} -- FILE', and add a golden file for the new form"
  status=1
fi
exit $status
