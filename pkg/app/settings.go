package app

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/features"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// gates returns the resolved feature gates; Validate has found nothing wrong with them.
func (o *Options) gates() features.Gates {
	gates, _, _ := features.Resolve(o.Connection.FeatureGates)
	return gates
}

// nodeName returns the name of this node in node deployment, "" in central mode.
func (o *Options) nodeName() string {
	if !o.Node.Enabled {
		return ""
	}
	return o.Environment.nodeName
}

// leaseNamespace returns the namespace of the leader lease, never empty.
func (o *Options) leaseNamespace() string {
	return cmp.Or(o.Election.Namespace, o.podNamespace())
}

// podNamespace returns the namespace of this pod, never empty.
func (o *Options) podNamespace() string {
	return cmp.Or(o.Environment.podNamespace, o.Environment.accountNamespace, metav1.NamespaceDefault)
}

// holder returns the identity of this process in leases. The error says why leases of an earlier process of this pod can be taken over
// only after they expire.
func (o *Options) holder(driverName string) (process.Holder, error) {
	env := &o.Environment
	return process.NewHolder(driverName, process.PodName(env.podName, env.accountPod.Name, env.hostname), env.accountPod.UID)
}

// settings returns the settings of the controllers of volumes without those that depend on the driver.
func (o *Options) settings() (provisioning.Settings, error) {
	p := &o.Provisioning
	s := p.Settings
	s.CrossNamespace = o.gates().CrossNamespaceVolumeDataSource
	var errs [4]error
	s.CreateMetadata.Annotations, errs[0] = volume.ParseKeys(p.CreateAnnotations)
	s.CreateMetadata.Labels, errs[1] = volume.ParseKeys(p.CreateLabels)
	s.CopyToPV.Annotations, errs[2] = volume.ParseKeys(p.CopyAnnotations)
	s.CopyToPV.Labels, errs[3] = volume.ParseKeys(p.CopyLabels)
	return s, errors.Join(errs[:]...)
}

// identity returns the unique name of this process for the volume attributes of PersistentVolumes.
func (o *Options) identity(driverName string) string {
	identity := fmt.Sprintf("%d-%d-%s", time.Now().UnixMilli(), rand.IntN(10000), driverName) //nolint:gosec // identifies processes, protects nothing
	if o.Node.Enabled {
		identity += "-" + o.Environment.nodeName
	}
	return identity
}

// spread returns the time over which the instances of all nodes distribute writes that one of them is enough for.
func (o *Options) spread() time.Duration {
	if o.Node.Enabled {
		return 10 * time.Second
	}
	return 0
}
