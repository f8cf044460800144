package deleted

import (
	"errors"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

func attachmentsFail(err error) change {
	return func(w *world) { w.attachments, w.attachmentsErr = nil, err }
}

func TestUserWithoutPermissionIsSentToAnAdministrator(t *testing.T) {
	t.Parallel()
	const advice = "the pods running, and ask an administrator to run undelete"
	simulate(t, heldByWeb, deny("patch", "persistentvolumes")).want("data", "exit 1 failed", advice)
	simulate(t, bothDeleted, deny("create", "persistentvolumes")).want("data", "exit 1 failed+Retain", advice)
	simulate(t, heldByWeb, deny("delete", "pods")).want(pasted, "exit 1 refused+Retain", advice)
	simulate(t, forcedOut, unseenSidecar, onlyFinalizers(wellknown.FinalizerPV), attachmentsFail(forbidden("volumeattachments"))).want("data", "exit 1 failed", advice)
}

func TestUnreadableAttachmentsAreUnknown(t *testing.T) {
	t.Parallel()
	unreadable := attachmentsFail(errors.New("etcd is away"))
	s := simulate(t, forcedOut, unreadable)
	s.want("data", "exit 1 failed", "whether the volume can be saved is unknown")
	if got := s.world.list("").Volumes[0]; got.Deletion != unknown || !got.isUrgent {
		t.Errorf("deleted has %+v, want an urgent volume whose deletion is unknown", got)
	}
	if got := s.world.describe(types.NamespacedName{Namespace: "team", Name: "data"}).Paragraphs[0]; !strings.Contains(got, "unknown") {
		t.Errorf("explain says %q", got)
	}

	// A restart would detach the volume of the pod's other PVC.
	for _, wal := range []change{pvDeleted, boundAs("wal", "new-wal")} {
		s = simulate(t, noVolumes, heldClaim("data"), finalizerRemoved("wal"), wal, pod("db", "data", "wal"), unreadable)
		s.want(pasted, "exit 1 refused+Retain", "also use the deleted PVC wal")
	}
}
