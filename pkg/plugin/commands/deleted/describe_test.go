package deleted

import (
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

func TestDescribe(t *testing.T) {
	t.Parallel()
	rescued, renamed := onVolume(wellknown.AnnUndeleted, `{"from":"data"}`), onVolume(wellknown.AnnUndeleted, `{"from":"data","to":"saved"}`)
	offered := regexp.MustCompile("undelete ([^` ]+)")
	for name, tc := range map[string]struct {
		world        change
		says, offers string
	}{
		"healthy":                       {boundTo("data"), "^$", ""},
		"gone":                          {all(), "kept until 2030-01-03T11:00:00Z, 24h after", "pv/v"},
		"recreated":                     {boundAs("data", "w"), "left behind PersistentVolume v", "pv/v"},
		"not CSI":                       {all(notCSI, retained), "Retain", "pv/v"},
		"reserved":                      {reservedFor("data"), "kept for the next PVC", ""},
		"its deletion has begun":        {pvDeleted, "may be gone", ""},
		"an unknown sidecar":            {unseenSidecar, "would ignore delete delays", "pv/v"},
		"Terminating":                   {all(boundTo("data"), deleting("data")), "are gone, the data is kept for 24h", "data"},
		"its namespace is Terminating":  {all(boundTo("data"), namespaceDeleted, noDelay), "erased immediately", "data"},
		"rescued":                       {all(boundTo("data"), rescued, second), "w .* is left over", ""},
		"rescued and Terminating again": {all(boundTo("data"), rescued, deleting("data"), second), "w .* is left over", "data"},
		"rescued and gone again":        {all(rescued, phase(corev1.VolumeReleased, time.Minute), second), "w .* is left over", "pv/v"},
		"reset after a rescue":          {all(rescued, second, phase(corev1.VolumeReleased, time.Minute)), "empty replacement", "pv/w pv/v"},
		"renamed":                       {all(boundTo("saved"), renamed, second), "v was rescued .* as PVC saved", "pv/w"},
		"renamed and gone":              {all(releasedFrom("saved"), renamed, second), "empty replacement", "pv/v pv/w"},
	} {
		text := strings.Join(newWorld(tc.world).describe(types.NamespacedName{Namespace: "team", Name: "data"}).Paragraphs, "\n")
		var offers []string
		for _, match := range offered.FindAllStringSubmatch(text, -1) {
			offers = append(offers, match[1])
		}
		if !regexp.MustCompile(tc.says).MatchString(text) || strings.Join(offers, " ") != tc.offers {
			t.Errorf("%s: want %q and commands for %q, got:\n%s", name, tc.says, tc.offers, text)
		}
	}
}
