#!/usr/bin/env bash
# Usage: phase.sh NAME COMMAND...
# Runs the command and prints how long it took. The line is also appended to the file $PHASE_LOG, if that is set.
set -uo pipefail
name=$1
shift
SECONDS=0
"$@"
status=$?
result=ok
[[ $status -eq 0 ]] || result=FAILED
line=$(printf '%3d:%02d  %-6s  %s' $((SECONDS / 60)) $((SECONDS % 60)) "$result" "$name")
echo "$line"
[[ -z ${PHASE_LOG:-} ]] || echo "$line" >>"$PHASE_LOG"
exit $status
