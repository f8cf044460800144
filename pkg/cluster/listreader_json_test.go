package cluster

import (
	"bufio"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
)

func TestKindOfAJSONList(t *testing.T) {
	t.Parallel()
	const content = `"metadata":{"resourceVersion":"7"},"items":[{"metadata":{"name":"pv"}}]}`
	for response, accepted := range map[string]bool{
		`{` + content:                                                      true,
		`{"apiVersion":"v1",` + content:                                    true,
		`{"kind":"PersistentVolumeList",` + content:                        true,
		`{"apiVersion":"v1","kind":"PersistentVolumeList",` + content:      true,
		`{"apiVersion":"v2","kind":"PersistentVolumeList",` + content:      false,
		`{"apiVersion":"v1","kind":"PersistentVolumeClaimList",` + content: false,
		`{"kind":"PersistentVolumeClaimList",` + content:                   false,
		`{"apiVersion":"v1","kind":"Status","status":"Failure"}`:           false,
		`{"error":"the node is offline"}`:                                  false,
		`null`:                                                             false,
	} {
		c := &Cache{trim: func(obj any) (any, error) { return obj, nil }}
		got, _, err := (&listReader{example: &corev1.PersistentVolume{}}).read(c, bufio.NewReader(strings.NewReader(response)))
		if (err == nil) != accepted {
			t.Errorf("%s: error %v, want it accepted: %t", response, err, accepted)
		}
		if err != nil || !accepted {
			continue
		}
		list := got.(*internalversion.List)
		if list.ResourceVersion != "7" || len(list.Items) != 1 || list.Items[0].(*trimmedItem).stored.(*corev1.PersistentVolume).Name != "pv" {
			t.Errorf("%s is read as %+v", response, list)
		}
	}
}
