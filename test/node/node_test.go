package node

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestReadySince(t *testing.T) {
	t.Parallel()
	start := time.Unix(100, 0).Add(200 * time.Millisecond)
	for name, tc := range map[string]struct {
		status    corev1.ConditionStatus
		heartbeat int64
		want      bool
	}{
		"ready in the second of the start": {corev1.ConditionTrue, 100, true},
		"ready later":                      {corev1.ConditionTrue, 101, true},
		"report of the previous kubelet":   {corev1.ConditionTrue, 99, false},
		"not ready":                        {corev1.ConditionFalse, 101, false},
	} {
		conditions := []corev1.NodeCondition{
			{Type: corev1.NodeReady, Status: tc.status, LastHeartbeatTime: metav1.Unix(tc.heartbeat, 0)},
		}
		if got := readySince(conditions, start); got != tc.want {
			t.Errorf("%s: want %t, got %t", name, tc.want, got)
		}
	}
}
