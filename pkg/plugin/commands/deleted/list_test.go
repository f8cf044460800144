package deleted

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

func TestList(t *testing.T) {
	t.Parallel()
	held := all(boundTo("data"), deleting("data"))
	var transcript strings.Builder
	for _, tc := range []struct {
		name  string
		world change
	}{
		{"nothing", boundTo("data")},
		{"recreated", all(second, boundTo("data"))},
		{"reserved", reservedFor("data")},
		{"all namespaces", all(second, boundTo("wal"), deleting("wal"), func(w *world) { w.namespace = "" })},
		{"several are released", all(second, releasedFrom("wal"))},
		{"several are terminating", all(held, second, boundTo("wal"), deleting("wal"))},
		{"terminating in several namespaces", all(held, second, func(w *world) {
			w.namespace, w.pv.Spec.ClaimRef.Namespace, w.pv.Spec.ClaimRef.UID = "", "shop", "new"
			w.claims[types.NamespacedName{Namespace: "shop", Name: "data"}] = fixture.Claim("data").Namespace("shop").UID("new").Bound("w").Obj()
			w.namespaces["shop"] = namespaceFacts{isMissing: true, deleted: noon}
			phase(corev1.VolumeBound, time.Minute)(w)
		})},
		{"terminating without a delay", all(held, noDelay)},
		{"terminating in a class that rebinds", all(held, onClass(wellknown.AnnRebind, "true"))},
		{"terminating with Retain", all(held, retained)},
		{"terminating with its PV", all(held, pvDeleted)},
		{"terminating under external-provisioner", all(held, original)},
		{"terminating under an unknown sidecar", all(held, unseenSidecar)},
		{"not a CSI volume", all(notCSI, second, notCSI, retained, releasedFrom("kept"), heldClaim("wal"), notCSI)},
		{"doomed by scaling down", all(noVolumes, noDelay, healthy("data-db-2"), ownedBy("data-db-2", "v1", "Pod", "db-2"))},
		{"owned by a pod, but healthy", all(noVolumes, healthy("ws-agent-x7"), ownedBy("ws-agent-x7", "v1", "Pod", "agent-x7"), pod("db-2"), withEphemeral)},
		{"in a terminating namespace", all(boundTo("data"), namespaceDeleted)},
		{"its finalizer was removed", all(noVolumes, heldClaim("data"), finalizerRemoved("wal"), finalizerRemoved("log"), pvDeleted)},
		{"its claimRef was removed", claimRefRemoved},
		{"its PV is missing", all(held, noVolumes)},
		{"healthy, but its PV is terminating", all(boundTo("data"), pvDeleted)},
		{"in an unreadable namespace", all(boundTo("data"), inNamespace(namespaceFacts{err: forbidden("namespaces")}))},
	} {
		report := newWorld(tc.world).list("")
		wideTable, _, _ := strings.Cut(onScreen(report, true), "\n\n")
		fmt.Fprintf(&transcript, "\n# %s\n$ deleted\n%s$ deleted -o wide\n%s\n", tc.name, onScreen(report, false), wideTable)
	}
	golden.Compare(t, "testdata/deleted.golden", transcript.String())
}

func TestNamespacesAreListedOnceOrReadOneByOne(t *testing.T) {
	t.Parallel()
	for canList, wantRequests := range map[bool]int{true: 1, false: 3} {
		w := newWorld(second, func(w *world) { w.namespace, w.pv.Spec.ClaimRef.Namespace = "", "gone" })
		client := fake.NewSimpleClientset(&corev1.Namespace{Name: "team", DeletionTimestamp: &metav1.Time{Time: noon}})
		client.PrependReactor("list", "*", func(clienttesting.Action) (bool, runtime.Object, error) {
			return !canList, nil, forbidden("namespaces")
		})
		w.readNamespaces(t.Context(), &connection{Interface: client})
		if len(client.Actions()) != wantRequests || !w.namespaces["team"].deleted.Equal(noon) || !w.namespaces["gone"].isMissing {
			t.Errorf("can list: %t; got %+v after the requests %v", canList, w.namespaces, client.Actions())
		}
	}
}
