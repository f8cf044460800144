// Package infeasible pauses a claim whose request can't succeed without a change, for example after
// InvalidArgument. The pause ends early if something changes that could be the fix.
package infeasible
