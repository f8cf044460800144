package preflight

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// Evaluate adds the checks of the facts for a sidecar with these settings.
func (r *Report) Evaluate(s Settings, f Facts) {
	r.checkRights(f)
	if s.Driver == "" {
		return // the other checks need the name of the driver
	}
	r.checkKinds(s, f)
	r.checkCSIDriver(s, f)
	r.checkNodes(s, f)
	r.checkLease(s, f)
	if s.Pod != "" {
		r.checkPod(s, f)
	}
}

// unknown adds a check whose facts cannot be read.
func (r *Report) unknown(kind string, err error) { r.Add(Unknown, kind, "%v", err) }

func (r *Report) checkRights(f Facts) {
	const kind = "Rights"
	if strings.HasPrefix(f.User, "system:serviceaccount:") {
		r.Add(OK, kind, "these are the rights of %s", f.User)
	} else {
		r.Add(Warning, kind, "these are the rights of user %q: to check those of the sidecar, run this in its pod, or with --as=system:serviceaccount:NAMESPACE:NAME", f.User)
	}
	for _, rights := range f.Rights {
		name := rights.kind + " of " + rights.file
		if rights.namespace != "" {
			name += " in namespace " + rights.namespace
		}
		switch {
		case rights.Err != nil:
			r.unknown(kind, rights.Err)
		case len(rights.Denied) == 0:
			r.Add(OK, kind, "%s: granted", name)
		case rights.optional:
			r.Add(Warning, kind, "%s: no %s. Without it, %s", name, strings.Join(rights.Denied, ", no "), rights.without)
		default:
			r.Add(Failed, kind, "%s: no %s. Without it, %s", name, strings.Join(rights.Denied, ", no "), rights.without)
		}
	}
}

func (r *Report) checkKinds(s Settings, f Facts) {
	const kind = "CustomResources"
	switch {
	case !s.Snapshots && !s.CrossNamespace && !s.Modify:
	case f.KindsErr != nil:
		r.unknown(kind, f.KindsErr)
	default:
		noSnapshots, noGrants := s.Snapshots && f.NoSnapshots, s.CrossNamespace && f.NoGrants
		if noSnapshots {
			r.Add(Warning, kind, "the API server does not serve VolumeSnapshot in snapshot.storage.k8s.io/v1: claims with a snapshot as their source fail. Install the snapshot CRDs and the snapshot controller")
		}
		if noGrants {
			r.Add(Failed, kind, "the API server does not serve ReferenceGrant in gateway.networking.k8s.io/v1beta1: claims with a source in another namespace fail. Install the CRD, or switch feature gate CrossNamespaceVolumeDataSource off")
		}
		noAttributes := s.Modify && f.NoAttributesClasses
		if noAttributes {
			r.Add(Warning, kind, "the API server does not serve VolumeAttributesClass in storage.k8s.io/v1: claims that name one fail. "+
				"Upgrade to Kubernetes 1.34, or ignore their class with --feature-gates=VolumeAttributesClass=false")
		}
		if !noSnapshots && !noGrants && !noAttributes {
			r.Add(OK, kind, "the API server serves what the driver and the feature gates need")
		}
	}
}

func (r *Report) checkCSIDriver(s Settings, f Facts) {
	const kind = "CSIDriver"
	switch {
	case apierrors.IsNotFound(f.CSIDriverErr):
		r.Add(Warning, kind, "there is no CSIDriver object %s: Kubernetes uses defaults for the driver", s.Driver)
	case f.CSIDriverErr != nil:
		r.unknown(kind, f.CSIDriverErr)
	case s.Capacity && (f.CSIDriver.Spec.StorageCapacity == nil || !*f.CSIDriver.Spec.StorageCapacity):
		r.Add(Warning, kind, "spec.storageCapacity of CSIDriver %s is not true: the scheduler ignores the storage capacity that is published", s.Driver)
	default:
		r.Add(OK, kind, "there is a CSIDriver object %s", s.Driver)
	}
}

func (r *Report) checkNodes(s Settings, f Facts) {
	const kind = "CSINodes"
	switch {
	case f.NodesErr != nil:
		r.unknown(kind, f.NodesErr)
	case f.Nodes == 0:
		r.Add(Warning, kind, "the driver %s is registered on no node: no pod can use its volumes, and with topology none is provisioned", s.Driver)
	default:
		r.Add(OK, kind, "the driver is registered on %d nodes", f.Nodes)
	}
}

func (r *Report) checkLease(s Settings, f Facts) {
	const kind = "LeaderLease"
	held := f.Lease != nil && f.Lease.Spec.HolderIdentity != nil && *f.Lease.Spec.HolderIdentity != ""
	switch {
	case f.LeaseErr != nil && !apierrors.IsNotFound(f.LeaseErr):
		r.unknown(kind, f.LeaseErr)
	case s.Node && !s.LeaderElection: // an instance on each node
	case f.LeaseErr != nil || !held:
		r.Add(OK, kind, "Lease %s/%s is not held", s.Namespace, s.Lease)
	case s.LeaderElection:
		r.Add(OK, kind, "%s holds Lease %s/%s: another replica takes over when it stops", *f.Lease.Spec.HolderIdentity, s.Namespace, s.Lease)
	default:
		r.Add(Failed, kind, "%s holds Lease %s/%s, and this sidecar would work at the same time: add --leader-election", *f.Lease.Spec.HolderIdentity, s.Namespace, s.Lease)
	}
}

// graceMargin is the time that a pod needs to stop in addition to --shutdown-drain-timeout.
const graceMargin = 10 * time.Second

func (r *Report) checkPod(s Settings, f Facts) {
	const kind = "Pod"
	if f.PodErr != nil {
		r.unknown(kind, f.PodErr)
		return
	}
	before := len(r.Checks)
	if grace := f.Pod.Spec.TerminationGracePeriodSeconds; grace != nil && time.Duration(*grace)*time.Second < s.DrainTimeout+graceMargin {
		r.Add(Warning, kind, "terminationGracePeriodSeconds is %d: set it to %d at least, which is --shutdown-drain-timeout and ten seconds", *grace, int((s.DrainTimeout+graceMargin)/time.Second))
	}
	i := slices.IndexFunc(f.Pod.Spec.Containers, func(c corev1.Container) bool { return strings.Contains(c.Name+" "+c.Image, "provisioner") })
	if i < 0 {
		r.Add(Unknown, kind, "no container of pod %s has \"provisioner\" in its name or image: its probes are not checked", s.Pod)
		return
	}
	r.checkProbes(s, &f.Pod.Spec.Containers[i])
	if len(r.Checks) == before {
		r.Add(OK, kind, "grace period and probes of pod %s fit", s.Pod)
	}
}

func (r *Report) checkProbes(s Settings, c *corev1.Container) {
	const kind = "Pod"
	for _, p := range []struct {
		name  string
		probe *corev1.Probe
	}{{"startupProbe", c.StartupProbe}, {"livenessProbe", c.LivenessProbe}, {"readinessProbe", c.ReadinessProbe}} {
		if p.probe == nil || p.probe.HTTPGet == nil {
			continue
		}
		if port := portOf(c, p.probe.HTTPGet.Port); port != s.Port {
			r.Add(Failed, kind, "the %s of container %s uses port %s, where csi-provisioner does not listen: add --http-endpoint=:%s", p.name, c.Name, port, port)
		}
	}
	if c.ReadinessProbe == nil {
		r.Add(Warning, kind, "container %s has no readinessProbe: add one with /readyz of --http-endpoint, which fails while the driver or a cache is not ready", c.Name)
	}
}

// portOf returns the number of a port, which may be given by its name in the container.
func portOf(c *corev1.Container, port intstr.IntOrString) string {
	for _, p := range c.Ports {
		if port.Type == intstr.String && p.Name == port.StrVal {
			named := intstr.FromInt32(p.ContainerPort)
			return named.String()
		}
	}
	return port.String()
}
