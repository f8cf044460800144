package inflight

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// forgotten has a line for each operation that was ended by hand.
type forgotten []string

// WriteTable implements query.Answer.
func (f forgotten) WriteTable(w io.Writer, _ bool) { fmt.Fprintln(w, strings.Join(f, "\n")) }

// forget ends the operations in the named Leases. It stops at the first error.
func forget(ctx context.Context, search locate.Search, records []operations.Record, names []string) (forgotten, error) {
	var ended forgotten
	for _, name := range names {
		record, err := recordNamed(records, name, search.Namespace)
		if err != nil {
			return ended, err
		}
		lease := record.Lease.DeepCopy()
		lease.Annotations[wellknown.AnnForgetOperation] = "true"
		if _, err := search.Client.CoordinationV1().Leases(lease.Namespace).Update(ctx, lease, metav1.UpdateOptions{}); err != nil {
			return ended, fmt.Errorf("annotate Lease %s: %w", name, err)
		}
		saved, err := locate.IsSaved(ctx, search.Client, locate.Described(record))
		ended = append(ended,
			fmt.Sprintf("Lease %s: the sidecar ends the operation within 30 seconds. %s", name, advice(record, saved, err)))
	}
	return ended, nil
}

// advice says what to do about the volume of a forgotten operation. saved and unseen are the results of locate.IsSaved.
func advice(record operations.Record, saved bool, unseen error) string {
	op := locate.Described(record)
	volume := "the volume that it names"
	if op.VolumeName != "" {
		volume = fmt.Sprintf("volume %q of claim %s/%s", op.VolumeName, op.Claim.Namespace, op.Claim.Name)
	}
	switch {
	case saved:
		return fmt.Sprintf("It has finished: PersistentVolume %s has its volume, which must stay in the storage system.", op.VolumeName)
	case record.Finished():
		return fmt.Sprintf("It has finished, and %s needs no clean-up.", volume)
	case unseen != nil:
		return fmt.Sprintf("Whether a PersistentVolume has %s is unknown (%v). Keep the volume until you know: "+
			"kubectl get pv %s", volume, unseen, op.VolumeName)
	}
	return fmt.Sprintf("If the claim still waits, its next attempt asks for the same volume. Otherwise, if the driver has "+
		"created %s, delete it in the storage system, unless a PersistentVolume has it.", volume)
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
		return operations.Record{}, fmt.Errorf("several namespaces have an operation in a Lease %s: give --namespace", name)
	}
	return operations.Record{}, fmt.Errorf("no Lease %s has an operation: see \"csi-provisioner operations\"", name)
}
