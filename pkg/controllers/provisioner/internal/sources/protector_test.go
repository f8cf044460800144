package sources

import (
	"errors"
	"slices"
	"testing"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	snapfake "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned/fake"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

type noClaims struct{}

func (noClaims) ClaimByUID(types.UID) *corev1.PersistentVolumeClaim           { return nil }
func (noClaims) WaitingClaimsBySource(string) []*corev1.PersistentVolumeClaim { return nil }

func newProtector(t *testing.T, snapshots snapclientset.Interface) *Protector {
	parts := &shared.Parts{Reader: &lookup.Reader{Snapshots: snapshots}, RetryStart: time.Second, RetryMax: time.Minute}
	s, err := NewProtector(parts, noClaims{}, claimstate.New(nil))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// A snapshot is released once. Failed reads and writes are retried, unless the snapshot does not exist or the write is forbidden.
func TestReleaseSnapshot(t *testing.T) {
	t.Parallel()
	snapshots := snapv1.Resource("volumesnapshots")
	name := types.NamespacedName{Namespace: "default", Name: "snap"}
	for test, tc := range map[string]struct {
		due  types.UID // "" for not due
		err  error     // of the update
		want loop.Result
		kept bool // the finalizer is still there
		left bool // it is still due
	}{
		"due":                     {due: "uid-of-snap", want: loop.Done()},
		"not due":                 {want: loop.Done(), kept: true},
		"created anew":            {due: "old", want: loop.Done(), kept: true},
		"the API server fails":    {due: "uid-of-snap", err: errors.New("no connection"), want: loop.Requeue(), kept: true, left: true},
		"it may not be written":   {due: "uid-of-snap", err: apierrors.NewForbidden(snapshots, "snap", nil), want: loop.Done(), kept: true},
		"it is gone by the write": {due: "uid-of-snap", err: apierrors.NewNotFound(snapshots, "snap"), want: loop.Done(), kept: true},
	} {
		t.Run(test, func(t *testing.T) {
			t.Parallel()
			client := snapfake.NewSimpleClientset(fixture.Snapshot("snap").UID("uid-of-snap").Obj()) //nolint:staticcheck // the module has no other
			s := newProtector(t, client)
			plan := &provisioning.Plan{Source: source.Reference{Kind: source.Snapshot, KindName: wellknown.KindSnapshot, Namespace: "default", Name: "snap"}, SourceUID: "uid-of-snap"}
			if err := s.Protect(t.Context(), plan, Call{}); err != nil {
				t.Fatal(err)
			}
			if tc.err != nil {
				client.PrependReactor("update", "volumesnapshots", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, tc.err })
			}
			clear(s.toRelease)
			if tc.due != "" {
				s.toRelease[name] = tc.due
			}
			if got := s.sync(t.Context(), name); got != tc.want {
				t.Errorf("got %s, want %s", got, tc.want)
			}

			live, err := client.SnapshotV1().VolumeSnapshots("default").Get(t.Context(), "snap", metav1.GetOptions{})
			if err != nil {
				t.Fatal(err)
			}
			protected := slices.Contains(live.Finalizers, wellknown.FinalizerSnapshotSource)
			if _, left := s.toRelease[name]; left != tc.left || protected != tc.kept {
				t.Errorf("due %v, protected %v", left, protected)
			}
		})
	}
}
