package main

import (
	"slices"

	"github.com/csi-sidecars/external-provisioner/hack/testsource"
)

// usersPerHelper is how many tests a changed helper selects. Without a limit, a helper that all tests use would select
// its whole package.
const usersPerHelper = 3

// changedTests returns the tests that are new or differ from the earlier ones, and some users of each helper or table
// that does, sorted.
func changedTests(earlier, current testsource.Declarations) []string {
	var tests []string
	for name, now := range current {
		switch before := earlier[name]; {
		case before != nil && slices.Equal(before.Sources, now.Sources):
		case now.IsTest:
			tests = append(tests, name)
		default:
			users := current.Users(name)
			tests = append(tests, users[:min(len(users), usersPerHelper)]...)
		}
	}
	slices.Sort(tests)
	return slices.Compact(tests)
}
