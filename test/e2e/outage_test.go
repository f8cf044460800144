package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestLeaderKilledInAStorageOutageLeaksNothing(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it needs hundreds of claims")
	killInStorageOutage(t, sidecar.Binary(t))
}

func TestDowngradeInAStorageOutageLeaksNothing(t *testing.T) {
	t.Parallel()
	killInStorageOutage(t, earlierRelease(t, lastRelease))
}

// killInStorageOutage kills a leader whose records are slowed and compressed, deletes their claims,
// and lets the successor, which is the path of a binary, clean up.
func killInStorageOutage(t *testing.T, successor string) {
	const claims, cause = 200, "the array is offline"

	// kube-controller-manager repeats an event for each pending claim every 15 seconds, and writes its events one at a time.
	// On a shared control plane, the events that other tests wait for would be minutes late.
	plane := cluster.StartForTest(t, cluster.Options{})
	s := &environment{t: t, World: sidecar.NewWorld(t, plane, memdriver.Config{})}

	// A starved leader would lose a shorter lease. Its successor in the same pod doesn't wait for the expiry.
	o := s.inOnePod("--leader-election", "--leader-election-lease-duration=3m", "--leader-election-renew-deadline=2m",
		"--timeout=3s", "--retry-interval-start=5s", "--retry-interval-max=15s")
	driver := "--driver=" + s.Driver.Name()
	admin := sidecar.Options{Kubeconfig: s.Cluster.Kubeconfig(), Args: []string{"--namespace=" + s.Namespace}}

	s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Code: codes.Unavailable, Message: cause, Late: true})
	class := s.Class(t, fixture.Class("c").Parameter("long", strings.Repeat("0123456789", 250)))
	for i := range claims {
		s.Claim(t, fixture.Claim(fmt.Sprint("c", i)).Class(class))
	}
	leader := sidecar.Start(t, o)
	allInFlight := func() (listed []operation) {
		await.Until(t, "all operations are in flight", func() bool {
			listed = runOperations(t, admin, driver)
			return len(listed) == claims && !slices.ContainsFunc(listed, func(op operation) bool { return op.State != "InFlight" })
		})
		return listed
	}
	s.awaitManyVolumes(claims)
	listed := allInFlight()

	slowed := s.awaitSlowedLease()
	if !strings.Contains(slowed.Annotations[wellknown.AnnOperation], "requestGzip") {
		t.Errorf("the record isn't compressed: %s", slowed.Annotations[wellknown.AnnOperation])
	}
	forgotten := listed[slices.IndexFunc(listed, func(op operation) bool { return op.Lease == slowed.Name })]
	claim := strings.TrimPrefix(forgotten.Claim, s.Namespace+"/")
	s.Event(t, claim, "ProvisioningFailed")
	for _, command := range [][]string{{"status", driver}, {"explain", claim}} {
		if _, stdout, stderr := runCommand(t, admin, command[0], command[1], "-o", "json"); !strings.Contains(stdout, cause) {
			t.Errorf("%s doesn't name the cause: %s%s", command[0], stdout, stderr)
		}
	}

	if code, stdout, stderr := runCommand(t, admin, "operations", driver, "forget", slowed.Name); code != 0 {
		t.Fatalf("exit code %d: %s%s", code, stdout, stderr)
	}
	s.awaitForgotten(claim)
	allInFlight() // The claim still exists, and has begun another operation.

	s.waitForVolumes(claims)
	leader.Kill()
	for i := range claims {
		s.DeleteClaim(t, fmt.Sprint("c", i))
	}
	s.Driver.ClearRules()
	o.Binary = successor
	sidecar.Start(t, o)
	s.awaitManyVolumes(0)
	s.Empty(t)
}

// awaitManyVolumes waits until the driver has that many volumes. A starved machine needs longer than
// await.Patience for hundreds of them, so the test fails only if the number stops approaching want.
func (s *environment) awaitManyVolumes(want int) {
	s.t.Helper()
	distance := func() int {
		have := len(s.Driver.Volumes())
		return max(have-want, want-have)
	}

	for left := distance(); left > 0; left = distance() {
		await.Until(s.t, fmt.Sprintf("the driver is less than %d volumes away from %d", left, want), func() bool {
			return distance() < left
		})
	}
}

// awaitSlowedLease returns an operation's Lease that isn't renewed every 30 seconds.
func (s *environment) awaitSlowedLease() (slowed coordinationv1.Lease) {
	s.t.Helper()
	await.Eventually(s.t, "a renewal is slowed", func(ctx context.Context) (bool, error) {
		leases, err := s.Client.CoordinationV1().Leases(s.Namespace).List(ctx, metav1.ListOptions{LabelSelector: wellknown.LabelOperationsOf})
		if err != nil {
			return false, err
		}
		i := slices.IndexFunc(leases.Items, func(l coordinationv1.Lease) bool { return *l.Spec.LeaseDurationSeconds > 60 })
		if i >= 0 {
			slowed = leases.Items[i]
		}
		return i >= 0, nil
	})
	return slowed
}

// awaitForgotten waits for the event that the claim's operation was ended by an administrator.
func (s *environment) awaitForgotten(claim string) {
	s.t.Helper()

	// If the API server is slow, the sidecar sends only four requests for Leases at a time. The request that
	// reveals the administrator's annotation then waits behind those of all other operations.
	const patience = 5 * await.Patience
	forgotten := metav1.ListOptions{FieldSelector: "reason=OperationForgotten,involvedObject.name=" + claim}
	err := await.Poll(s.t.Context(), patience, func(ctx context.Context) (bool, error) {
		events, err := s.Client.CoreV1().Events(s.Namespace).List(ctx, forgotten)
		return err == nil && len(events.Items) > 0, err
	})
	if err != nil {
		s.t.Fatalf("wait until %s has an event OperationForgotten: %v", claim, err)
	}
}
