package main

import "testing"

// A change of the product can lose an anchor, which would otherwise show only in the next run of all faults.
func TestEveryFaultCanBePlanted(t *testing.T) {
	t.Chdir("../..")
	if _, err := faultySources(); err != nil {
		t.Error(err)
	}
}
