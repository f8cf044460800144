package process

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"
)

func TestDeprecatedLeaderLeads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if leader, err := NewLeader(LeaderConfig{}); leader != nil || err == nil {
			t.Errorf("NewLeader of an empty config = %v, %v, want only an error", leader, err)
		}
		holder, _ := NewHolder("a.b", PodName("", "", "host"), "") // valid without the process lock
		client := fake.NewSimpleClientset().CoordinationV1()
		leader, err := NewLeader(LeaderConfig{
			Leases: client, Lock: "a.b", Namespace: "ns", Identity: holder.Identity(),
			LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 5 * time.Second,
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := leader.Run(t.Context(), func(_, _ context.Context) error { return leader.Holds() }); err != nil {
			t.Error(err)
		}
		if _, err := client.Leases("ns").Get(t.Context(), LeaseName("a.b"), metav1.GetOptions{}); err != nil {
			t.Error(err)
		}
	})
}
