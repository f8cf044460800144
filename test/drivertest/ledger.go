package main

import (
	"fmt"
	"slices"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// volume is a volume that the driver has created for this run.
type volume struct {
	id, name string
	secrets  map[string]string // for DeleteVolume
	deleted  bool
}

func (v volume) String() string { return fmt.Sprintf("%s (%s)", v.id, v.name) }

// ledger keeps account of volumes from the driver's answers. Its methods are safe for concurrent use.
type ledger struct {
	before sets.Set[string] // the IDs that ListVolumes had before the run; nil without a list

	mu        sync.Mutex
	volumes   []volume
	uncertain []string // names for which a failed call may have created a volume
	findings  []string
	fatal     error // why the run cannot reach its end
}

// created records an answer to CreateVolume.
func (l *ledger) created(request *csi.CreateVolumeRequest, id string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	name := request.GetName()
	twin := slices.IndexFunc(l.volumes, func(v volume) bool { return v.name == name && !v.deleted })
	known := l.index(id)
	switch {
	case status.Code(err) == codes.AlreadyExists && twin >= 0:
		l.fatal = fmt.Errorf("not idempotent: the repeated CreateVolume for %s must answer OK, not AlreadyExists", name)
	case err != nil && outcome.OfCreate(err, false) != outcome.Background: // a final error creates nothing
	case id == "":
		l.uncertain = append(l.uncertain, name)
	case l.before.Has(id):
		l.fatal = fmt.Errorf("CreateVolume for %s returned %s, which existed before this run and is not deleted", name, id)
	case provisioning.MayBeOlder(request, id):
		l.fatal = fmt.Errorf("CreateVolume for %s returned %s, which is named after a parameter or the PVC, "+
			"so it may have existed before this run and is not deleted; use a class that gives each volume a new name", name, id)
	case known < 0:
		if twin >= 0 {
			l.findings = append(l.findings, fmt.Sprintf("DOUBLED: %s became both %s and %s", name, l.volumes[twin].id, id))
		}
		l.volumes = append(l.volumes, volume{id: id, name: name, secrets: request.GetSecrets()})
	case l.volumes[known].name != name:
		l.fatal = fmt.Errorf("CreateVolume for %s returned the volume of another name: %s", name, l.volumes[known])
	}
}

// index finds the volume that has the ID now: drivers may reuse the ID of a deleted volume. The lock is held.
func (l *ledger) index(id string) int {
	return slices.IndexFunc(l.volumes, func(v volume) bool { return v.id == id && !v.deleted })
}

// deleted records an answer to DeleteVolume.
func (l *ledger) deleted(id string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if status.Code(err) == codes.NotFound {
		l.fatal = fmt.Errorf("not idempotent: DeleteVolume for the missing volume %s must answer OK, not NotFound", id)
	}
	if i := l.index(id); err == nil && i >= 0 {
		l.volumes[i].deleted = true
	}
}

// report adds a finding.
func (l *ledger) report(format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.findings = append(l.findings, fmt.Sprintf(format, args...))
}

// all returns the volumes, including the deleted ones.
func (l *ledger) all() []volume {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.volumes)
}

// remaining returns the volumes that are not deleted.
func (l *ledger) remaining() []volume {
	return slices.DeleteFunc(l.all(), func(v volume) bool { return v.deleted })
}

// owns reports whether the volume was created for this run.
func (l *ledger) owns(id string) bool {
	return slices.ContainsFunc(l.all(), func(v volume) bool { return v.id == id })
}

// err returns an error if an answer of the driver makes further waiting pointless.
func (l *ledger) err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.fatal
}

// result returns the findings, and one more for each name that may have a volume whose ID the driver never told.
func (l *ledger) result() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	unknown := sets.New(l.uncertain...)
	for _, v := range l.volumes {
		unknown.Delete(v.name)
	}
	findings := slices.Clone(l.findings)
	for _, name := range sets.List(unknown) {
		findings = append(findings, "UNKNOWN: "+name+" may exist; look for it in the storage system")
	}
	return findings
}
