package operations

import (
	"errors"
	"fmt"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/types"
	coordinationclient "k8s.io/client-go/kubernetes/typed/coordination/v1"
)

// Listener receives changes of operations. Its methods must not block; they may call the Store.
type Listener interface {
	// Changed is called when Stopped or Ended may return another result for the claim.
	Changed(claim types.UID)
	// Recovered is called for an operation that another process began and that this process must finish. Its state is Recovered
	// until End is called.
	Recovered(op Operation)
	// Reported is called once for each Lease with an operation that no process holds and that cannot be replayed.
	Reported(lease *coordinationv1.Lease, reason error)
}

// Config configures a Store. All fields are required unless noted otherwise.
type Config struct {
	// Leases is a client for the namespace of the driver. It should have a rate limiter of its own.
	Leases coordinationclient.LeaseInterface
	// Deprecated: Rights is not needed.
	Rights Rights
	// LeaseName is the name of the leader lease, also without leader election. The names of all Leases begin with it.
	LeaseName string
	// Driver is the name of the CSI driver. Node is the name of the node in node deployment, else empty.
	Driver, Node string
	// Identity is the holderIdentity of this process. It must be unique.
	Identity string
	// Exclusive is set if no other process works for the driver while Run does, because of leader election. All operations of
	// earlier processes are then taken over at once.
	Exclusive bool
	// ForeignLeaderSince reports whether another program has held the leader lease since a record was written. It may have
	// served the claim. Nil means no.
	ForeignLeaderSince func(written time.Time) bool
	// SamePod reports whether the holder is an earlier process of this pod, which has certainly ended. Nil means never.
	SamePod func(holder string) bool
	// ReadOnly disables recording (--operation-leases=false). Operations of earlier processes are still taken over.
	ReadOnly bool
	// Labels are additional labels for the Leases. Nil means none.
	Labels map[string]string
	// Listener receives changes.
	Listener Listener
}

func (c *Config) validate() error {
	var errs []error
	for _, field := range []struct {
		name    string
		missing bool
	}{
		{"Leases", c.Leases == nil},
		{"LeaseName", c.LeaseName == ""},
		{"Driver", c.Driver == ""},
		{"Identity", c.Identity == ""},
		{"Listener", c.Listener == nil},
	} {
		if field.missing {
			errs = append(errs, fmt.Errorf("no %s", field.name))
		}
	}
	errs = append(errs, c.names().validate())
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("operations: %w", err)
	}
	return nil
}

func (c *Config) names() names { return names{lease: c.LeaseName, driver: c.Driver, node: c.Node} }
