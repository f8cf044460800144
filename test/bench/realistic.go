package main

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// This file makes the copies of a volume differ as real volumes do. Plain copies are unusually alike,
// so they compress well and share much of their memory.

// These are the numbers of different values among realistic volumes.
const (
	realisticNamespaces = 5000
	realisticSizes      = 40
	// realisticIdentities counts the processes that have provisioned the volumes.
	realisticIdentities = 200
)

// objectKind is the value of -objects: a key of storageSystems, or empty for plain copies.
type objectKind string

// storageSystems give a PV what a driver of that kind would. node is the node that uses the volume.
var storageSystems = map[objectKind]func(pv *corev1.PersistentVolume, node string){
	"ceph":  onCeph,
	"local": onLocalDisk,
	"nfs":   onNFS,
	"smb":   onSMB,
}

func objectKinds() string {
	return strings.Trim(fmt.Sprint(slices.Sorted(maps.Keys(storageSystems))), "[]")
}

func (b *bench) setObjects(text string) error {
	b.objects = objectKind(text)
	if storageSystems[b.objects] == nil {
		return fmt.Errorf("want one of: %s", objectKinds())
	}
	return nil
}

// makeRealistic changes the i-th claim before it is stored, and returns its name of 55 characters.
func makeRealistic(claim *corev1.PersistentVolumeClaim, i int) (name string) {
	release := string(uuid.NewUUID())[:8] + "-orders"
	name = fmt.Sprintf("%s%s-postgresql-read-replica-%06d", ownPrefix, release, i)
	claim.Namespace = fmt.Sprintf("team-%04d-production", i%realisticNamespaces)
	claim.Labels = map[string]string{
		"app.kubernetes.io/name":       "postgresql",
		"app.kubernetes.io/instance":   release,
		"app.kubernetes.io/component":  "read",
		"app.kubernetes.io/managed-by": "Helm",
		"helm.sh/chart":                "postgresql-16.4." + strconv.Itoa(i%30),
		"velero.io/backup-name":        "daily-" + claim.Namespace,
		"velero.io/restore-name":       "restore-" + release,
	}
	claim.Annotations["meta.helm.sh/release-name"] = release
	claim.Annotations["meta.helm.sh/release-namespace"] = claim.Namespace

	size := resource.MustParse(fmt.Sprintf("%dGi", 1+i/7%realisticSizes))
	claim.Spec.Resources.Requests[corev1.ResourceStorage] = size
	claim.Status.Capacity[corev1.ResourceStorage] = size

	if isRestored := i/3%5 == 0; isRestored {
		group := new(wellknown.GroupSnapshot)
		snapshot := "velero-" + name
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{APIGroup: group, Kind: wellknown.KindSnapshot, Name: snapshot}
		claim.Spec.DataSourceRef = &corev1.TypedObjectReference{APIGroup: group, Kind: wellknown.KindSnapshot, Name: snapshot}
	}
	return name
}

// giveRealisticStorage changes the i-th PV, which is bound to claim.
func (w *world) giveRealisticStorage(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim, i int) {
	pv.Spec.Capacity = claim.Status.Capacity
	maps.Copy(pv.Spec.CSI.VolumeAttributes, map[string]string{
		wellknown.ParamClaimName:      claim.Name,
		wellknown.ParamClaimNamespace: claim.Namespace,
		"csi.storage.k8s.io/pv/name":  pv.Name,
	})

	// In node deployment, the identity and the affinity are those of the volume's node.
	affinity := pv.Spec.NodeAffinity
	storageSystems[w.objects](pv, nodeName(i%w.nodes))
	if w.fleet {
		pv.Spec.NodeAffinity = affinity
		return
	}
	// The identity follows the age of the volume, and so is independent of its node and namespace.
	pv.Spec.CSI.VolumeAttributes[wellknown.AttributeIdentity] += strconv.Itoa(i * realisticIdentities / w.own)
}

func onCeph(pv *corev1.PersistentVolume, _ string) {
	const clusterID = "b9127830-b0cc-4e34-aa47-9d1a2e9949a8"
	image := string(uuid.NewUUID())
	secret := &corev1.SecretReference{Namespace: "rook-ceph", Name: "rook-csi-rbd-provisioner"}
	pv.Annotations[wellknown.AnnDeletionSecretNamespace] = secret.Namespace
	pv.Annotations[wellknown.AnnDeletionSecretName] = secret.Name
	pv.Spec.NodeAffinity = nil

	csi := pv.Spec.CSI
	csi.VolumeHandle = "0001-0024-" + clusterID + "-0000000000000002-" + image
	csi.ControllerExpandSecretRef = secret
	csi.NodeStageSecretRef = secret
	maps.Copy(csi.VolumeAttributes, map[string]string{
		"clusterID":     clusterID,
		"imageFeatures": "layering",
		"imageName":     "csi-vol-" + image,
		"journalPool":   "replicapool",
		"pool":          "replicapool",
	})
}

func onLocalDisk(pv *corev1.PersistentVolume, node string) {
	onNode := corev1.NodeSelectorRequirement{
		Key:      topologyKey,
		Operator: corev1.NodeSelectorOpIn,
		Values:   []string{node + ".eu-central-1.compute.internal"},
	}
	pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{
		NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{onNode}}},
	}}
}

// onNFS imitates a class whose subDir is made of the claim's namespace and name.
func onNFS(pv *corev1.PersistentVolume, _ string) {
	const server, share = "nas.storage.example.com", "srv/nfs"
	subDir := pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name
	pv.Spec.NodeAffinity = nil
	pv.Spec.MountOptions = []string{"nfsvers=4.1", "hard"}

	csi := pv.Spec.CSI
	csi.VolumeHandle = strings.Join([]string{server, share, subDir, pv.Name, ""}, "#")
	maps.Copy(csi.VolumeAttributes, map[string]string{"server": server, "share": "/" + share, "subdir": subDir})
}

// onSMB imitates a class that takes the credentials from a Secret in each claim's namespace.
func onSMB(pv *corev1.PersistentVolume, _ string) {
	const source = "files.storage.example.com/kubernetes"
	secret := &corev1.SecretReference{Namespace: pv.Spec.ClaimRef.Namespace, Name: "smb-credentials"}
	pv.Annotations[wellknown.AnnDeletionSecretNamespace] = secret.Namespace
	pv.Annotations[wellknown.AnnDeletionSecretName] = secret.Name
	pv.Spec.NodeAffinity = nil

	csi := pv.Spec.CSI
	csi.VolumeHandle = source + "#" + pv.Name + "##"
	csi.NodeStageSecretRef = secret
	maps.Copy(csi.VolumeAttributes, map[string]string{"source": "//" + source, "subdir": pv.Name})
}
