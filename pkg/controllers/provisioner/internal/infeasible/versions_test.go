package infeasible

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestSharedVersions(t *testing.T) {
	t.Parallel()
	v, live := newVersions(), "1"
	read := func() (metav1.Object, error) { return &metav1.ObjectMeta{ResourceVersion: live}, nil }
	v.changed("a", "key", "1", read)

	live = "2"
	if v.changed("b", "key", "2", read) {
		t.Error("a remembered version that is older than the claim's counts as a change")
	}
	live = "3"
	if !v.changed("b", "key", "2", read) {
		t.Error("a single claim doesn't read at each check")
	}
}
