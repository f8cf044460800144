package operations

// This file implements "operations forget". The command only annotates the Lease of an operation.
// The sidecar ends the operation when it sees the annotation.

import (
	"context"
	"errors"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordinationv1client "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/util/retry"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// forgetResult has a paragraph for each operation that the command has marked as forgotten.
type forgetResult []string

// WriteTable implements query.Answer.
func (r forgetResult) WriteTable(page *query.Page, _ bool) {
	for _, paragraph := range r {
		page.Textf("%s", paragraph)
	}
}

// forget marks the operations in the named Leases as forgotten. It stops at the first error, and
// returns that error along with the operations that it has already marked.
func forget(
	ctx context.Context, search locate.Search, records []operations.Record, leaseNames []string,
) (forgetResult, error) {
	var result forgetResult
	for _, name := range leaseNames {
		record, err := findRecord(records, name, search.Namespace)
		if err != nil {
			return result, err
		}

		leases := search.Client.CoordinationV1().Leases(record.Lease.Namespace)
		record.Lease, err = markForgotten(ctx, leases, record.Lease)
		if err != nil {
			return result, fmt.Errorf("annotate Lease %s: %w", name, err)
		}

		hasPV, pvErr := locate.IsSaved(ctx, search.Client, locate.Described(record))
		paragraph := fmt.Sprintf("Lease %s: %s. %s", name, describeWhenEnded(record), volumeAdvice(record, hasPV, pvErr))
		result = append(result, paragraph)
	}
	return result, nil
}

// findRecord returns the record in the named Lease. It prefers the Lease in preferredNamespace, and
// accepts one in another namespace only if the name is unique.
func findRecord(records []operations.Record, leaseName, preferredNamespace string) (operations.Record, error) {
	var inOtherNamespaces []operations.Record
	for _, record := range records {
		if record.Lease.Name != leaseName {
			continue
		}
		if record.Lease.Namespace == preferredNamespace {
			return record, nil
		}
		inOtherNamespaces = append(inOtherNamespaces, record)
	}

	switch len(inOtherNamespaces) {
	case 0:
		return operations.Record{}, fmt.Errorf("no Lease %s has an operation. To list those that do, run %s",
			leaseName, hint.Plugin("operations"))
	case 1:
		return inOtherNamespaces[0], nil
	default:
		return operations.Record{}, fmt.Errorf(
			"several namespaces have an operation in a Lease %s: specify --namespace", leaseName)
	}
}

var errOperationChanged = errors.New(
	"its operation has just ended or changed, so it was not touched: list the operations again")

// markForgotten annotates a Lease that the command has listed, and returns the annotated copy.
//
// The sidecar keeps renewing the Lease, so a conflict is retried. But the sidecar also reuses the
// Lease for other operations, and a later operation must not be forgotten in place of the listed one.
func markForgotten(
	ctx context.Context, leases coordinationv1client.LeaseInterface, listed *coordinationv1.Lease,
) (*coordinationv1.Lease, error) {
	lease := listed.DeepCopy()
	err := retry.RetryOnConflict(retry.DefaultRetry, func() error {
		metav1.SetMetaDataAnnotation(&lease.ObjectMeta, wellknown.AnnForgetOperation, "true")
		_, updateErr := leases.Update(ctx, lease, metav1.UpdateOptions{})
		if !apierrors.IsConflict(updateErr) {
			return updateErr
		}

		current, err := leases.Get(ctx, listed.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		hasSameOperation := current.Annotations[wellknown.AnnOperation] == listed.Annotations[wellknown.AnnOperation]
		if current.UID != listed.UID || !hasSameOperation {
			return errOperationChanged
		}

		// Returning the conflict makes RetryOnConflict try again, with the current Lease.
		lease = current
		return updateErr
	})
	return lease, err
}

// describeWhenEnded says how long the sidecar can take to end a forgotten operation. The sidecar
// sees the annotation when it renews the Lease, which it does less often if it has many operations.
func describeWhenEnded(record operations.Record) string {
	const usualRenewalInterval = 30 * time.Second
	const caveat = "The sidecar needs longer if its requests to the API server are slow or fail"

	renewalInterval := record.RenewedWithin()
	if renewalInterval <= usualRenewalInterval {
		return "the sidecar ends the operation within 30 seconds. " + caveat
	}
	return fmt.Sprintf("the sidecar starts no call for the operation after 30 seconds. "+
		"It has many operations, so it ends this one within %.0f seconds. %s", renewalInterval.Seconds(), caveat)
}

// volumeAdvice says what to do about the volume of a forgotten operation. hasPV is true if a
// PersistentVolume exists for the volume, and pvErr is set if that couldn't be checked.
func volumeAdvice(record operations.Record, hasPV bool, pvErr error) string {
	op := locate.Described(record)
	volume := "the volume that it names"
	if op.VolumeName != "" {
		volume = fmt.Sprintf("volume %q of PVC %s/%s", op.VolumeName, op.Claim.Namespace, op.Claim.Name)
	}
	// With some parameters, a driver returns existing data instead of a new volume.
	reusingParameter := provisioning.ReusingParameter(op.Request.GetParameters())

	switch {
	case hasPV:
		return fmt.Sprintf("It has finished: PersistentVolume %s has its volume, "+
			"which must stay in the storage system.", op.VolumeName)
	case record.Finished():
		return fmt.Sprintf("It has finished, and %s needs no cleanup.", volume)
	case pvErr != nil:
		return fmt.Sprintf("It is unknown whether a PersistentVolume has %s (%v). "+
			"Keep the volume until you have checked with %s",
			volume, pvErr, hint.Command(hint.Spell("kubectl get pv %s", op.VolumeName)))
	case record.RequestOmitted:
		return fmt.Sprintf("Keep %s: its request is too large to read, and may have asked for existing data.", volume)
	case reusingParameter != "":
		return fmt.Sprintf("Keep %s: with the parameter %s, it can hold the data of other PVCs, "+
			"even from another cluster.", volume, reusingParameter)
	default:
		return fmt.Sprintf("If the PVC is still waiting, its next attempt requests the same volume. "+
			"Otherwise, if the driver has created %s, delete it in the storage system, "+
			"unless a PersistentVolume has it or another PVC uses its directory. "+
			"That erases its data, so make sure that nobody needs it: "+
			"a Lease that was restored from a backup may describe another cluster's volume.", volume)
	}
}
