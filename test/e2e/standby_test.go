package e2e

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// startStandby starts a sidecar while another pod holds the leader lease. After takeOver, that lease expires in two
// seconds, which the standby counts itself.
func (s *environment) startStandby(args ...string) (takeOver func()) {
	t := s.t
	t.Helper()
	(&installed{&onCall{environment: s}}).lead(s.Driver.Name(), ourHolder, 0)
	o := s.inOnePod(slices.Concat(election, args)...)
	o.Env = append(o.Env, "NAMESPACE="+s.Namespace)
	s.sidecar = sidecar.Start(t, o)
	s.sidecar.MustBeReady(t)
	s.waitForLog("Standing by")
	return func() {
		leases := s.Client.CoordinationV1().Leases(s.Namespace)
		if err := cluster.Modify(t.Context(), leaseName(s.World), leases.Get, leases.Update, func(lease *coordinationv1.Lease) {
			lease.Spec.LeaseDurationSeconds = new(int32(2))
		}); err != nil {
			t.Fatal(err)
		}
		s.waitForLog("Successfully acquired lease")
	}
}

// onWrite routes the requests of the sidecars that start afterwards through a proxy, which calls see before each write.
func (s *environment) onWrite(see func(*http.Request)) {
	s.Kubeconfig = interceptAPI(s.t, s.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
		storesNothing := r.Method == http.MethodGet || strings.HasSuffix(r.URL.Path, "/selfsubjectaccessreviews")
		if !storesNothing {
			see(r)
		}
		return false
	})
}

// Work is waiting for each controller. The standby's first write is the leader lease, and no call comes before it.
func TestStandbyCallsAndWritesNothing(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	s.createOwnZone("a")
	class := s.defaultClass()
	s.Class(t, fixture.Class("unpublished").WaitForFirstConsumer())
	s.handOver("pending")
	released := s.awaitPV(s.createReleased("released", class, "").Name, "is released", isReleased)
	s.createProtectedSource("source", s.Driver.Name())
	s.DeleteClaim(t, "source")

	var first sync.Once
	s.onWrite(func(r *http.Request) {
		first.Do(func() {
			expect(t, strings.HasSuffix(r.URL.Path, "/leases/"+leaseName(s.World)), "the leader lease as the first write", r.Method, r.URL.Path)
			calls := s.Driver.Calls("CreateVolume", "DeleteVolume", "GetCapacity")
			expect(t, len(calls) == 0, "no call before the first write", calls)
		})
	})
	takeOver := s.startStandby("--enable-capacity", "--capacity-ownerref-level=-1")
	takeOver()

	// The leader does all four things, so the standby could have done them too.
	s.Bound(t, "pending")
	s.awaitDeleteCallFor(released)
	s.awaitClaimGone("source")
	s.waitForCapacityObjects(1)
}

// stalledBody is the body of a watch that delivers nothing while stalled is set.
type stalledBody struct {
	io.ReadCloser
	request *http.Request
	stalled *atomic.Bool
}

func (b stalledBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	flows := func(context.Context) (bool, error) { return !b.stalled.Load(), nil }
	if ended := await.Poll(b.request.Context(), 2*await.Patience, flows); ended != nil {
		return 0, ended
	}
	return n, err
}

// The standby's watch of VolumeAttachments stalls, so its cache lacks the attachment of a released volume.
func TestNewLeaderDoesNotTrustTheCachesOfItsStandbyTime(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Publish}})
	pv := s.awaitPV(s.createReleased("data", s.defaultClass(), "").Name, "is released", isReleased)
	var stalled, watched atomic.Bool
	s.Kubeconfig = apiproxy.Start(t, s.Kubeconfig, apiproxy.Hooks{Request: waiveCheck, Response: func(response *http.Response) error {
		if r := response.Request; strings.HasSuffix(r.URL.Path, "/volumeattachments") && r.URL.Query().Has("watch") {
			response.Body = stalledBody{ReadCloser: response.Body, request: r, stalled: &stalled}
			watched.Store(true)
		}
		return nil
	}})
	takeOver := s.startStandby()
	await.Until(t, "the standby watches VolumeAttachments", watched.Load)
	stalled.Store(true)
	detach := s.attachVolume(pv.Name)
	takeOver()

	await.Until(t, "the leader has decided about the volume", func() bool {
		return len(s.deletesOf(pv)) > 0 || strings.Contains(s.sidecar.Log(), "is still attached to node")
	})
	if calls := s.deletesOf(pv); len(calls) > 0 {
		t.Fatalf("an attached volume was deleted: %v", calls)
	}
	stalled.Store(false)
	detach()
	s.awaitDeleteCallFor(pv)
}
