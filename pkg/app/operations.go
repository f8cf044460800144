package app

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/explain"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// forgetWord is the word after "operations" that ends operations.
const forgetWord = "forget"

const operationsHelp = `csi-provisioner operations lists the CreateVolume operations that are in flight or were left unfinished, as the
Leases in the sidecar's namespace record them. "operations forget LEASE" ends one by hand: look for its volume in the
storage system first, and remove it there.

Usage: csi-provisioner operations [flags]
       csi-provisioner operations forget [flags] LEASE...

All flags of csi-provisioner are accepted: paste the arguments of the sidecar. With --node-deployment the operations are
those of its node. Exit code: 0 for success, 1 for an error, 2 for a wrong command line.`

// operationsOptions are the flags of the command operations.
type operationsOptions struct {
	queryOptions
	namespace string
}

func newOperationsOptions(o *Options) *operationsOptions {
	c := &operationsOptions{queryOptions: newQueryOptions(o, 30*time.Second, "operations", "List the operations in flight, or end one by hand", operationsHelp)}
	c.own.StringVarP(&c.namespace, "namespace", "n", "", "The `namespace` of the Leases. Empty means that of the leader lease, see --leader-election-namespace.")
	c.addDriver()
	c.addShared()
	return c
}

func (o *operationsOptions) validate(f *findings) {
	switch {
	case len(o.args) > 0 && o.args[0] != forgetWord:
		f.errorf("operations takes no argument %q: write nothing to list operations, or %s LEASE to end one", o.args[0], forgetWord)
	case len(o.args) == 1:
		f.errorf("name the Leases whose operations to forget, as \"csi-provisioner operations\" lists them")
	}
	f.namespace("namespace", o.namespace)
	o.validateSidecar(f)
}

// answer implements query: it lists operations, or ends the named ones.
func (o *operationsOptions) answer(ctx context.Context) (answer, error) {
	namespace := cmp.Or(o.namespace, o.leaseNamespace())
	config, err := cluster.RESTConfig(ctx, o.address())
	if err != nil {
		return nil, err
	}
	clients, err := o.clients(config)
	if err != nil {
		return nil, err
	}
	identity, d, err := o.connectDriver(ctx)
	if err != nil {
		return nil, err
	}
	if d != nil {
		defer d.Close()
	}
	leases := operations.Config{
		Leases:    clients.Lease.CoordinationV1().Leases(namespace),
		LeaseName: process.LeaseName(identity.Name), Driver: identity.Name, Node: o.nodeName(),
	}
	records, err := operations.List(ctx, leases)
	if err != nil {
		return nil, fmt.Errorf("read the operations in namespace %s: %w", namespace, err)
	}
	if len(o.args) > 0 {
		return forget(ctx, leases, records, o.args[1:])
	}
	report := operationsReport{Version: reportVersion, Driver: leases.Driver, Namespace: namespace, Operations: []operationReport{}}
	for _, record := range records {
		r := operationReportOf(record, time.Now())
		if record.Operation != nil {
			claim := record.Operation.Claim
			if failure, err := explain.LastFailure(ctx, clients.Core, claim.Namespace, claim.UID); err == nil && failure != nil { // events may not be readable
				r.LastAnswer = failure.Message
			}
		}
		report.Operations = append(report.Operations, r)
	}
	return report, nil
}

// forgotten has a line for each operation that was ended by hand.
type forgotten []string

// writeTable implements answer.
func (f forgotten) writeTable(w io.Writer, _ bool) { fmt.Fprintln(w, strings.Join(f, "\n")) }

// forget ends the operations in the named Leases. It stops at the first error.
func forget(ctx context.Context, leases operations.Config, records []operations.Record, names []string) (answer, error) {
	var ended forgotten
	for _, name := range names {
		i := slices.IndexFunc(records, func(r operations.Record) bool { return r.Lease.Name == name })
		if i < 0 {
			return ended, fmt.Errorf("no Lease %s has an operation of driver %s: see \"csi-provisioner operations\"", name, leases.Driver)
		}
		lease := records[i].Lease.DeepCopy()
		lease.Annotations[wellknown.AnnForgetOperation] = "true"
		if _, err := leases.Leases.Update(ctx, lease, metav1.UpdateOptions{}); err != nil {
			return ended, fmt.Errorf("annotate Lease %s: %w", name, err)
		}
		volume := "the volume that it names"
		if op := records[i].Operation; op != nil {
			volume = fmt.Sprintf("volume %q of claim %s/%s", op.VolumeName, op.Claim.Namespace, op.Claim.Name)
		}
		ended = append(ended, fmt.Sprintf("Lease %s: the sidecar ends the operation within 30 seconds. If driver %s has created %s, delete it in the storage system: Kubernetes does not know of it.", name, leases.Driver, volume))
	}
	return ended, nil
}
