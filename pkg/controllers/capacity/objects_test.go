package capacity

import (
	"strings"
	"testing"
)

func TestManagedBy(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ node, want string }{
		"central":   {"", "external-provisioner"},
		"length 2":  {"n1", "external-provisioner-n1"},
		"length 8":  {"worker-1", "external-provisioner-worker-1"},
		"length 42": {strings.Repeat("a", 42), "external-provisioner-" + strings.Repeat("a", 42)},
		"length 43": {"ip-10-0-12-34.eu-central-1.compute.internal", "external-p-53f40b57-ip-10-0-12-34.eu-central-1.compute.internal"},
		"length 50": {"node-0001.rack-17.row-b.dc-frankfurt-2.example.com", "ext-53f40b57-node-0001.rack-17.row-b.dc-frankfurt-2.example.com"},
		"length 52": {strings.Repeat("b", 52), "e-53f40b57-" + strings.Repeat("b", 52)},
		"length 53": {"node" + strings.Repeat("a", 49), "external-provisioner-a3607ff1"},
		"length 55": {"node-0001.rack-17.row-b.dc-frankfurt-2.prod.example.com", "external-provisioner-71526af5"},
		"length 67": {"node" + strings.Repeat("a", 63), "external-provisioner-df38e37f"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := ManagedBy(tc.node)
			if got != tc.want {
				t.Errorf("ManagedBy = %q, want %q", got, tc.want)
			}
			if of := managedByNode(got); of != (tc.node != "") {
				t.Errorf("managedByNode = %v", of)
			}
		})
	}
	for length := range 254 {
		if got := ManagedBy(strings.Repeat("x", length)); len(got) > 63 {
			t.Errorf("node of %d bytes: %d bytes", length, len(got))
		}
	}
}
