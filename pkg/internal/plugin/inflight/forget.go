package inflight

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationv1client "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/util/retry"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// forgotten has a line for each operation that was ended by hand.
type forgotten []string

// WriteTable implements query.Answer.
func (f forgotten) WriteTable(p *query.Page, _ bool) {
	for _, paragraph := range f {
		p.Textf("%s", paragraph)
	}
}

// forget ends the operations in the named Leases. It stops at the first error.
func forget(ctx context.Context, search locate.Search, records []operations.Record, names []string) (forgotten, error) {
	var ended forgotten
	for _, name := range names {
		record, err := recordNamed(records, name, search.Namespace)
		if err != nil {
			return ended, err
		}
		record.Lease, err = markForgotten(ctx, search.Client.CoordinationV1().Leases(record.Lease.Namespace), record.Lease)
		if err != nil {
			return ended, fmt.Errorf("annotate Lease %s: %w", name, err)
		}
		saved, err := locate.IsSaved(ctx, search.Client, locate.Described(record))
		ended = append(ended, fmt.Sprintf("Lease %s: %s. %s", name, whenNoticed(record), advice(record, saved, err)))
	}
	return ended, nil
}

// whenNoticed says how long the sidecar can take to notice that an operation is forgotten.
func whenNoticed(record operations.Record) string {
	renewal := record.RenewedWithin()
	if renewal <= 30*time.Second {
		return "the sidecar ends the operation within 30 seconds"
	}
	return fmt.Sprintf("the sidecar starts no call for the operation after 30 seconds. It has many operations, so it ends this one within %.0f seconds",
		renewal.Seconds())
}

var errOperationChanged = errors.New("its operation has just ended or changed, so it was not touched: list the operations again")

// markForgotten annotates the Lease, and returns it. The sidecar renews it meanwhile, so a conflict is retried. But the sidecar also reuses
// it, and the next operation must not be forgotten in place of the listed one.
func markForgotten(
	ctx context.Context, leases coordinationv1client.LeaseInterface, listed *coordinationv1.Lease,
) (*coordinationv1.Lease, error) {
	lease := listed.DeepCopy()
	err := retry.RetryOnConflict(retry.DefaultRetry, func() error {
		metav1.SetMetaDataAnnotation(&lease.ObjectMeta, wellknown.AnnForgetOperation, "true")
		_, conflict := leases.Update(ctx, lease, metav1.UpdateOptions{})
		if !apierrors.IsConflict(conflict) {
			return conflict
		}
		live, err := leases.Get(ctx, listed.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if live.UID != listed.UID || live.Annotations[wellknown.AnnOperation] != listed.Annotations[wellknown.AnnOperation] {
			return errOperationChanged
		}
		lease = live
		return conflict
	})
	return lease, err
}

// advice says what to do about the volume of a forgotten operation. saved and unseen are the results of locate.IsSaved.
func advice(record operations.Record, saved bool, unseen error) string {
	op := locate.Described(record)
	volume := "the volume that it names"
	if op.VolumeName != "" {
		volume = fmt.Sprintf("volume %q of PVC %s/%s", op.VolumeName, op.Claim.Namespace, op.Claim.Name)
	}
	reusing := provisioning.ReusingParameter(op.Request.GetParameters())
	switch {
	case saved:
		return fmt.Sprintf("It has finished: PersistentVolume %s has its volume, which must stay in the storage system.", op.VolumeName)
	case record.Finished():
		return fmt.Sprintf("It has finished, and %s needs no cleanup.", volume)
	case unseen != nil:
		return fmt.Sprintf("It is unknown whether a PersistentVolume has %s (%v). Keep the volume until you have checked with %s",
			volume, unseen, hint.Command("kubectl get pv "+hint.Word(op.VolumeName)))
	case reusing != "":
		return fmt.Sprintf("Keep %s: with the parameter %s, it can hold the data of other PVCs, even from another cluster.", volume, reusing)
	}
	return fmt.Sprintf("If the PVC is still waiting, its next attempt requests the same volume. Otherwise, if the driver has created %s, "+
		"delete it in the storage system, unless a PersistentVolume has it or another PVC uses its directory. That erases its data, "+
		"so make sure that nobody needs it: a Lease that was restored from a backup may describe another cluster's volume.", volume)
}

// recordNamed returns the operation in the Lease of that name: the one in the namespace, else the only one.
func recordNamed(records []operations.Record, name, namespace string) (operations.Record, error) {
	named := slices.DeleteFunc(slices.Clone(records), func(r operations.Record) bool { return r.Lease.Name != name })
	switch i := slices.IndexFunc(named, func(r operations.Record) bool { return r.Lease.Namespace == namespace }); {
	case i >= 0:
		return named[i], nil
	case len(named) == 1:
		return named[0], nil
	case len(named) > 1:
		return operations.Record{}, fmt.Errorf("several namespaces have an operation in a Lease %s: specify --namespace", name)
	}
	return operations.Record{}, fmt.Errorf("no Lease %s has an operation. To list those that do, run %s", name, hint.Plugin("operations"))
}
