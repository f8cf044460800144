package explain

import (
	"context"
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
)

// addUndo adds the commands that bring the data of a waiting volume back. holder is the claim of its namespace that
// asks for it; nil for none.
func (x *Explainer) addUndo(ctx context.Context, e *VolumeExplanation, f guard.Facts, holder *corev1.PersistentVolumeClaim) error {
	if f.Delay.FromSeen {
		e.tellf("The PersistentVolume does not record when it was released. The sidecar counts from when it noticed the release, " +
			"so the volume may be deleted earlier. Its event has the exact time.")
	}
	pv, err := x.Reader.LivePV(ctx, e.PV) // the cache lacks size and modes
	if err != nil || pv == nil || pv.Spec.ClaimRef == nil {
		return err
	}
	isLost := x.tellLoss(ctx, e)
	if isLost {
		return nil
	}
	ref := pv.Spec.ClaimRef
	switch {
	case rebind.DeletionBegun(pv):
		e.tellf("The driver may have been asked to delete the volume already, so its data may be gone.")
	case rebind.Offers(f.Volume.Class, pv) && f.Claim == nil:
		e.tellf("Its class rebinds: if PVC %s/%s is recreated in time, it automatically gets the volume, or a Warning that says why not.", ref.Namespace, ref.Name)
	}
	e.undelete = x.undeleteCommand(pv, holder)
	if e.undo, err = undoCommands(pv); err != nil {
		return err
	}
	if holder != nil {
		e.undo[0] = undo.Bind("kubectl", pv.Name, holder)
	}
	for _, claim := range f.Asking {
		if claim.Namespace != ref.Namespace && holder == nil {
			e.tellf("PVC %s/%s in another namespace requests the volume, but that does not prevent its deletion: %s. "+
				"If that namespace is allowed to have the data, bind the two before then: %s",
				claim.Namespace, claim.Name, f.Delay, hint.Command(undo.Bind("kubectl", pv.Name, claim)))
		}
	}
	return nil
}

// tellLoss reports whether the volume's node is gone. It then adds a note, which replaces all advice
// to bring the volume back.
func (x *Explainer) tellLoss(ctx context.Context, e *VolumeExplanation) bool {
	loss := x.follow(ctx, metav1.NamespaceAll).Loss(e.PV)
	if loss != "" {
		e.tellf("%s. %s.", loss, undo.IfNodeReturns(e.PV))
	}
	return loss != ""
}

// undeleteCommand returns the command undelete for a released volume; "" if that would refuse it. holder may be nil.
func (x *Explainer) undeleteCommand(pv *corev1.PersistentVolume, holder *corev1.PersistentVolumeClaim) string {
	s, ref := x.Surroundings, pv.Spec.ClaimRef
	if s == nil || ref == nil || pv.DeletionTimestamp != nil || rebind.DeletionBegun(pv) {
		return ""
	}
	if holder != nil && holder.Name != ref.Name {
		return ""
	}
	return undo.Undelete(hint.PluginName, pv.Name)
}

// undoCommands returns the commands that bind a released PersistentVolume to a new claim of the old name. The first one
// ends the countdown, and keeps the volume reserved for that name.
func undoCommands(pv *corev1.PersistentVolume) ([]string, error) {
	ref := pv.Spec.ClaimRef
	claim := undo.ClaimFor(pv, ref.Name)
	manifest, err := json.Marshal(struct {
		metav1.TypeMeta
		Metadata metav1.ObjectMeta                `json:"metadata"`
		Spec     corev1.PersistentVolumeClaimSpec `json:"spec"`
	}{claim.TypeMeta, claim.ObjectMeta, claim.Spec})
	if err != nil {
		return nil, fmt.Errorf("print a PVC for PersistentVolume %s: %w", pv.Name, err)
	}
	return []string{
		undo.Reserve("kubectl", pv.Name),
		fmt.Sprintf("kubectl get namespace %[1]s || kubectl create namespace %[1]s", query.Quote(ref.Namespace)),
		fmt.Sprintf("echo %s | kubectl create -f -", query.Quote(string(manifest))),
	}, nil
}
