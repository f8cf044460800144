package topologyinformer

import (
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
)

func TestUnreachable(t *testing.T) {
	t.Parallel()
	type pairs = map[string]string
	x := NewFixed("node", &csi.Topology{Segments: pairs{"zone": "a", "rack": "1"}})
	for name, tc := range map[string]struct {
		accessible []pairs
		want       bool
	}{
		"everywhere":              {nil, false},
		"the segment of the node": {[]pairs{{"zone": "a", "rack": "1"}}, false},
		"its zone":                {[]pairs{{"zone": "b"}, {"zone": "a"}}, false},
		"an unregistered key":     {[]pairs{{"region": "r"}}, false},
		"another rack":            {[]pairs{{"zone": "a", "rack": "2"}}, true},
		"other zones":             {[]pairs{{"zone": "b"}, {"zone": "c"}}, true},
	} {
		var accessible []*csi.Topology
		for _, segments := range tc.accessible {
			accessible = append(accessible, &csi.Topology{Segments: segments})
		}
		if got := x.Unreachable(accessible); got != tc.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
