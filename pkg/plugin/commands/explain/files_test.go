package explain

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// These tests are about where the files of a healthy application end up.

func containerWith(volume string) []corev1.Container {
	return []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: volume}}}}
}

func TestPVCThatNoContainerMounts(t *testing.T) {
	t.Parallel()
	const (
		unmounted = "^PVC shop/data is bound, but no container of pod app mounts it.*restart can lose.*Copy"
		nothing   = "no container"
		pod       = "pod/app -n shop"
	)
	forgotten := func(s *scene) { s.pod.Spec.Containers = containerWith("cache") }
	inInitContainer := func(s *scene) { s.pod.Spec.InitContainers = containerWith("data") }
	asDevice := func(s *scene) { s.pod.Spec.Containers[0].VolumeDevices = []corev1.VolumeDevice{{Name: "data"}} }
	byAnotherPod := func(s *scene) { s.addPod("other", "node-a", "data").Spec.Containers = containerWith("data") }
	expectAnswers(t, map[string]trouble{
		"its only PVC":       {steps: steps{forgotten}, explains: unmounted, neverSays: "Warning", status: StatusIdle},
		"its second PVC":     {steps: steps{forgotten, withCache}, args: pod, explains: unmounted},
		"a tenant":           {steps: steps{forgotten, withCache}, args: pod + " --as=tenant", explains: unmounted},
		"a graver trouble":   {steps: steps{forgotten, crashing}, explains: "CrashLoopBackOff.*Also, no container"},
		"only the named pod": {steps: steps{forgotten, byAnotherPod}, args: pod, explains: unmounted},
		"another pod":        {steps: steps{forgotten, byAnotherPod}, neverSays: nothing},
		"its mounted PVC":    {steps: steps{forgotten, withCache}, args: "shop/cache", neverSays: nothing},
		"an init container":  {steps: steps{forgotten, inInitContainer}, neverSays: nothing},
		"a device":           {steps: steps{forgotten, asDevice}, neverSays: nothing},
		"a finished pod":     {steps: steps{forgotten, ended(corev1.PodSucceeded, 0)}, neverSays: nothing},
	})
}

func TestDriverThatKeepsTheFiles(t *testing.T) {
	t.Parallel()
	const (
		kept   = "removed from Kubernetes immediately.*the driver keeps the files"
		erased = "deleted immediately|erased"
	)
	with := func(handle string, parameters map[string]string) func(*scene) {
		return func(s *scene) {
			s.class.Parameters = parameters
			s.pv.Spec.CSI.VolumeHandle = handle
			s.pv.Spec.CSI.VolumeAttributes = maps.Clone(parameters)
			s.pv.Spec.CSI.VolumeAttributes[wellknown.AttributeIdentity] = "sidecar"
		}
	}
	nfs := func(onDelete string) func(*scene) {
		return with("nas#share#pv##"+onDelete, map[string]string{"server": "nas", "onDelete": onDelete})
	}
	smb := with("nas/share#pv##Archive", map[string]string{"source": "//nas/share", "ondelete": "Archive"})
	handle := func(handle string) func(*scene) { return func(s *scene) { s.pv.Spec.CSI.VolumeHandle = handle } }
	delayed := func(s *scene) { s.class.Annotations = map[string]string{wellknown.AnnDeleteDelay: "72h"} }
	handwritten := func(s *scene) { delete(s.pv.Spec.CSI.VolumeAttributes, wellknown.AttributeIdentity) }
	olderThanClass := func(s *scene) { delete(s.pv.Spec.CSI.VolumeAttributes, "onDelete") }
	expectAnswers(t, map[string]trouble{
		"retain":           {steps: steps{nfs("retain")}, explains: kept, shows: kept, neverSays: erased},
		"archive":          {steps: steps{smb}, explains: kept + ".*archive", shows: kept, neverSays: erased},
		"after a delay":    {steps: steps{nfs("retain"), delayed}, explains: "kept for 72h.*keeps the files"},
		"delete":           {steps: steps{nfs("delete")}, explains: erased, neverSays: "keeps the files"},
		"another driver":   {steps: steps{with("a#b#c#retain#retain", map[string]string{"onDelete": "retain"})}, explains: erased, neverSays: "keeps the files"},
		"a handwritten PV": {steps: steps{nfs("retain"), handwritten, handle("by-hand")}, explains: erased},
		"an older PV":      {steps: steps{nfs("retain"), olderThanClass}, explains: erased},

		"a handwritten PV with the driver's handle": {steps: steps{nfs("retain"), handwritten}, explains: kept},
		"a recreated PV that got the attribute":     {steps: steps{nfs("retain"), handle("nas#share#pv##")}, explains: erased},
		"an SMB volume that got the attribute":      {steps: steps{smb, handle("nas/share#pv##")}, explains: erased},
		"a handle with the other setting":           {steps: steps{nfs("retain"), handle("nas#share#pv##archive")}, explains: erased},
		"an NFS handle with too few parts":          {steps: steps{nfs("retain"), handwritten, handle("nas#share#pv#retain")}, explains: erased},
		"an SMB handle with too many parts":         {steps: steps{smb, handwritten, handle("nas#share#pv##archive")}, explains: erased},
		"a deleted PVC": {
			steps:     steps{nfs("retain"), func(s *scene) { s.claim.DeletionTimestamp = new(hoursAgo(1)) }},
			explains:  "the PersistentVolume is removed immediately, but the driver keeps the files",
			neverSays: erased,
			stuck:     true,
		},
	})
}
