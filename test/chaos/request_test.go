package chaos

import (
	"net/http"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// isWrite reports whether the request changes an object that provisioning depends on. Events and access reviews do not count.
// All Leases do, also their creation, which can carry a record: the tests that ask run without leader election.
func isWrite(r *http.Request) bool {
	switch r.Method {
	case http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete:
		resource := resourceOf(r)
		return resource != "events" && resource != "selfsubjectaccessreviews"
	}
	return false
}

func isWatch(r *http.Request) bool { return r.URL.Query().Get("watch") != "" }

// resourceOf returns the resource of the request, such as "persistentvolumes"; "" for paths without one.
func resourceOf(r *http.Request) string {
	_, words := cluster.SplitPath(r.URL.Path)
	if len(words) == 0 {
		return ""
	}
	return words[0]
}
