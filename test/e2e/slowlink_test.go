package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// askSlowly runs a command for which the API server's clock jumps by 2.5 hours, which no staged Lease
// outlasts, at the first request whose path has that suffix. It returns the output on one line.
func (s *stage) askSlowly(t *testing.T, suffix, command string) string {
	t.Helper()
	var isLate atomic.Bool
	slow := *s
	slow.kubeconfig = apiproxy.Start(t, s.kubeconfig, apiproxy.Hooks{Response: func(r *http.Response) error {
		if strings.HasSuffix(r.Request.URL.Path, suffix) {
			isLate.Store(true)
		}
		if isLate.Load() {
			r.Header.Set("Date", time.Now().Add(150*time.Minute).UTC().Format(http.TimeFormat))
		}
		return nil
	}})
	_, output := slow.ask(t, command)
	expect(t, isLate.Load(), "a request for "+suffix)
	return strings.Join(strings.Fields(string(output)), " ")
}

// record creates the PVC shop/slow-N, and the Nth record with its operation.
func (s *stage) record(n int) {
	name := fmt.Sprint("slow-", n)
	claims := s.c.Client().CoreV1().PersistentVolumeClaims("shop")
	claim := cluster.Create(s.tb, claims.Create, fixture.Claim(name).Namespace("shop").Class("plain").For(stagedDriver).Obj())
	leases := s.c.Client().CoordinationV1().Leases("storage")
	lease := heldLease(fmt.Sprint(stagedLease, "-op-", n), "in-storage"+ourSuffix)
	lease.Labels = map[string]string{wellknown.LabelOperationsOf: stagedDriver}
	lease = cluster.Create(s.tb, leases.Create, lease)

	encoded, err := operations.Encode(operations.Operation{
		Driver:           stagedDriver,
		Claim:            operations.Object{Namespace: "shop", Name: name, UID: claim.UID},
		Class:            operations.Object{Name: "plain", UID: "plain"},
		VolumeName:       "pvc-" + name,
		PersistentVolume: operations.PersistentVolume{Provisioner: stagedDriver},
		Request:          &csi.CreateVolumeRequest{Name: "pvc-" + name},
	}, lease.UID)
	s.check(err)
	lease.Annotations = map[string]string{wellknown.AnnOperation: encoded}
	_, err = leases.Update(s.tb.Context(), lease, metav1.UpdateOptions{})
	s.check(err)
}

// trafficOf returns the requests of a command.
func (s *stage) trafficOf(t *testing.T, command string) apiproxy.Traffic {
	t.Helper()
	// The exit code isn't of interest, and each caller looks for requests that come late.
	traffic, _ := apiproxy.Measure(t, s.kubeconfig, exec.CommandContext(t.Context(), sidecar.Binary(t), strings.Fields(command)...))
	t.Logf("$ %s\n%s", command, traffic)
	return traffic
}

// roundTripsTo returns the round trip of each request for a resource in all namespaces.
func roundTripsTo(traffic apiproxy.Traffic, resource string) []int {
	var roundTrips []int
	for _, request := range traffic.Requests {
		uri, _ := url.Parse(request.URI)
		if path.Base(uri.Path) == resource && !strings.Contains(uri.Path, "/namespaces/") {
			roundTrips = append(roundTrips, request.RoundTrip)
		}
	}
	return roundTrips
}

//nolint:tparallel // The cases run one after the other, because the commands look at the whole cluster.
func TestCommandsOnASlowLink(t *testing.T) {
	t.Parallel()
	const review = "/subjectaccessreviews"
	shared := newStage(t)
	run := func(name string, test func(*testing.T, *stage)) {
		t.Run(name, func(t *testing.T) {
			s := new(*shared)
			s.tb = t
			t.Cleanup(s.clear)
			test(t, s)
		})
	}

	run("a healthy sidecar stays active, and a countdown goes on", func(t *testing.T, s *stage) {
		s.lead("storage")
		wantOutput(t, s.askSlowly(t, review, "status"), "Sidecar active")
		wantOutput(t, s.askSlowly(t, review, "deleted -n shop"), " 2d21h ")
		wantOutput(t, s.askSlowly(t, review, "undelete -n shop gone --dry-run"), "the volume is protected now")
	})
	run("a sidecar that has stopped stays down", func(t *testing.T, s *stage) {
		s.run("storage", podLikeSidecar("a", stagedDriver, "--leader-election"))
		s.leaveExpired("storage", "a"+ourSuffix)
		wantOutput(t, s.askSlowly(t, review, "status"), "Sidecar down")
	})
	run("the original is back", func(t *testing.T, s *stage) {
		s.run("storage", podLikeSidecar("a", stagedDriver, "--leader-election"))
		s.hold("storage", namelessOriginal)
		wantOutput(t, s.askSlowly(t, review, "deleted -n shop -o json"), `"deletion": "due"`)
	})
	run("check finds the leader of an unnamed driver", func(t *testing.T, s *stage) {
		s.run("storage", podLikeSidecar("a", "", "--leader-election"))
		s.createLease("storage", heldLease("un-named", "a"+ourSuffix))
		output := s.askSlowly(t, review, "check -n storage pod/a -o wide")
		wantOutput(t, output, "the driver's name is not known")
		expect(t, !strings.Contains(output, "nobody holds"), "a leader", output)
	})

	run("status", func(t *testing.T, s *stage) {
		s.lead("storage")
		traffic := s.trafficOf(t, "status")
		expect(t, traffic.RoundTrips <= 7, "at most 7 round trips", traffic.RoundTrips)
		claims, pvs := roundTripsTo(traffic, "persistentvolumeclaims"), roundTripsTo(traffic, "persistentvolumes")
		reviews := roundTripsTo(traffic, "subjectaccessreviews")
		isOrdered := len(claims) == 1 && len(pvs) == 1 && len(reviews) == 6 && claims[0] < pvs[0] && pvs[0] < reviews[0]
		expect(t, isOrdered, "the PVCs, then the PVs, and then the reviews", claims, pvs, reviews)
	})
	run("check", func(t *testing.T, s *stage) {
		s.lead("storage")
		s.hold("guest", "rival"+ourSuffix) // With a rival, the workloads are needed a second time.
		traffic := s.trafficOf(t, "check -n storage pod/in-storage")
		expect(t, traffic.RoundTrips <= 14, "at most 14 round trips", traffic.RoundTrips)
		for resource, want := range map[string]int{"pods": 1, "storageclasses": 1, "csinodes": 1, "persistentvolumeclaims": 1, "leases": 2} {
			got := roundTripsTo(traffic, resource)
			expect(t, len(got) == want, fmt.Sprint(want, " lists of ", resource), got)
		}
	})
	run("a tenant is refused once for each role", func(t *testing.T, s *stage) {
		s.run("guest", podLikeSidecar("own", stagedDriver, "--leader-election"))
		// The tenant may impersonate the accounts of its namespace, so the hook refuses their reviews too.
		s.kubeconfig = interceptAPI(t, s.kubeconfig, func(w http.ResponseWriter, r *http.Request) bool {
			isReview := strings.HasSuffix(r.URL.Path, "reviews")
			if isReview {
				apiproxy.Fail(w, http.StatusForbidden, metav1.StatusReasonForbidden)
			}
			return isReview
		})
		reviews := roundTripsTo(s.trafficOf(t, "check -n guest pod/own --as=tenant"), "subjectaccessreviews")
		expect(t, len(reviews) > 1 && len(reviews) <= 8, "one review for the inventory, and one for each of 7 roles", reviews)
	})

	// This comes last, because its PVCs stay.
	run("a record stays held, unless it was left", func(t *testing.T, s *stage) {
		s.run("storage", podLikeSidecar("in-storage", stagedDriver))
		s.record(0)
		s.record(1) // The command operations judges this one after it has read the events of the first.
		output := s.askSlowly(t, "/events", "operations -A -o json")
		expect(t, strings.Count(output, `"state": "InFlight"`) == 2, "two operations in flight", output)
		wantOutput(t, s.askSlowly(t, review, "status"), "the volume is being created")
		wantOutput(t, s.askSlowly(t, review, "explain -n shop slow-0 -o wide"), "The sidecar runs in pod in-storage.")

		leases := s.c.Client().CoordinationV1().Leases("storage")
		s.check(cluster.Modify(t.Context(), stagedLease+"-op-0", leases.Get, leases.Update, func(lease *coordinationv1.Lease) {
			lease.Spec.RenewTime.Time = time.Now().Add(-2 * time.Hour)
		}))
		wantOutput(t, s.askSlowly(t, "/events", "operations -A -o json"), `"state": "Left"`)
	})
}
