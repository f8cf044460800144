package source

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestRequestBytes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		request string // "" for none
		want    int64
	}{
		"no request":                 {},
		"binary":                     {request: "1Gi", want: 1 << 30},
		"decimal":                    {request: "1G", want: 1_000_000_000},
		"a fraction is rounded up":   {request: "1500m", want: 2},
		"the smallest fraction":      {request: "1n", want: 1},
		"zero":                       {request: "0"},
		"above the maximum":          {request: "1e30", want: 1<<63 - 1},
		"slightly above the maximum": {request: "9300P", want: 1<<63 - 1},
		"the maximum":                {request: "9223372036854775807", want: 1<<63 - 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			claim := &corev1.PersistentVolumeClaim{}
			if tc.request != "" {
				claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(tc.request)}
				claim.Spec.Resources.Limits = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("7")}
			}
			if got, ok := RequestBytes(claim); got != tc.want || ok != (tc.request != "") {
				t.Errorf("got %d, %v; want %d", got, ok, tc.want)
			}
		})
	}
}
