package main

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"time"

	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// This file fills a cluster. The first object of each kind goes through the API server and the real
// controllers. The others are copies of it in etcd, because 50,000 would otherwise take many minutes.

const (
	// ownPrefix is the prefix of claims whose volumes exist before the program starts.
	ownPrefix = "own-data-"
	// ownNamespaces is how many namespaces the copies are spread over.
	ownNamespaces = 500
	// ownPoll is how often the API server is asked for an object that is awaited.
	ownPoll = 20 * time.Millisecond
)

// ownVolume is a volume that is in use.
type ownVolume struct {
	claim      *corev1.PersistentVolumeClaim
	pv         *corev1.PersistentVolume
	attachment *storagev1.VolumeAttachment // nil in node deployment
}

// growOwn adds bound volumes of the driver, spread over the nodes.
func (w *world) growOwn(ctx context.Context, size int) (err error) {
	if size == w.own {
		return nil
	}
	if w.own == 0 {
		if w.firstOwn, err = w.provisionOwn(ctx); err != nil {
			return fmt.Errorf("provision the volume that is copied: %w", err)
		}
		w.own = 1
	}

	first := w.own
	w.own = size
	return w.storeCopies(ctx, first, size, w.copyOwn)
}

// provisionOwn lets the program provision a volume, and kube-controller-manager bind it.
func (w *world) provisionOwn(ctx context.Context) (v ownVolume, err error) {
	if err := w.growNodes(ctx, max(w.nodes, 1)); err != nil {
		return v, err
	}
	driver, err := w.startDriver(w.cluster.Dir(), nodeName(0), func(c *memdriver.Config) { //nolint:contextcheck // Each call has the context of its stream.
		c.Topology = map[string]string{topologyKey: w.segment(0)}
	})
	if err != nil {
		return v, err
	}
	defer driver.Stop()
	program, err := w.startProgram(driver.Socket())
	if err != nil {
		return v, err
	}
	defer program.process.Stop(time.Minute)

	client := w.cluster.Client().CoreV1()
	if v.claim, err = w.provision(ctx, ownPrefix+"0", program); err != nil {
		return v, err
	}
	if err := poll(ctx, func(ctx context.Context) (_ bool, err error) {
		v.claim, err = client.PersistentVolumeClaims(namespace).Get(ctx, v.claim.Name, metav1.GetOptions{})
		return err == nil && v.claim.Status.Phase == corev1.ClaimBound, err
	}); err != nil {
		return v, err
	}
	if v.pv, err = client.PersistentVolumes().Get(ctx, v.claim.Spec.VolumeName, metav1.GetOptions{}); err != nil || w.fleet {
		return v, err
	}
	v.attachment, err = w.attach(ctx, v.pv.Name)
	return v, err
}

// attach creates a VolumeAttachment as external-attacher leaves it.
func (w *world) attach(ctx context.Context, pvName string) (*storagev1.VolumeAttachment, error) {
	attachments := w.cluster.Client().StorageV1().VolumeAttachments()
	attachment, err := attachments.Create(ctx, &storagev1.VolumeAttachment{
		Name: attachmentName(pvName), Finalizers: []string{"external-attacher/bench-csi-example-com"},
		Annotations: map[string]string{"csi.alpha.kubernetes.io/node-id": nodeName(0)},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: driverName, NodeName: nodeName(0), Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pvName},
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return nil, err
	}
	attachment.Status = storagev1.VolumeAttachmentStatus{Attached: true, AttachmentMetadata: map[string]string{"devicePath": "/dev/xvdaa"}}
	return attachments.UpdateStatus(ctx, attachment, metav1.UpdateOptions{})
}

func attachmentName(pvName string) string {
	return fmt.Sprintf("csi-%x", sha256.Sum256([]byte(pvName)))
}

// copyOwn returns the objects of the i-th volume.
func (w *world) copyOwn(i int) []cluster.Stored {
	node := i % w.nodes
	claim, pv := w.firstOwn.claim.DeepCopy(), w.firstOwn.pv.DeepCopy()
	claim.Namespace = "team-" + strconv.Itoa(i%ownNamespaces)
	name := ownPrefix + strconv.Itoa(i)
	if w.objects != "" {
		name = makeRealistic(claim, i)
	}
	copies := []cluster.Stored{claimKind.copyAs(claim, name)}
	claim.Spec.VolumeName = pvNameOf(claim)
	claim.Annotations[wellknown.AnnSelectedNode] = nodeName(node)

	copies = append(copies, pvKind.copyAs(pv, claim.Spec.VolumeName))
	ref, csi := pv.Spec.ClaimRef, pv.Spec.CSI
	ref.Namespace, ref.Name, ref.UID = claim.Namespace, claim.Name, claim.UID
	pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Values[0] = w.segment(node)
	csi.VolumeHandle = string(uuid.NewUUID())
	if w.fleet { // Each instance has an identity of its own.
		csi.VolumeAttributes[wellknown.AttributeIdentity] += strconv.Itoa(node)
	}
	moveLabels(pv, nodeName(node))
	if w.objects != "" {
		w.giveRealisticStorage(pv, claim, i)
	}

	if w.released {
		pv.Status.Phase = corev1.VolumeReleased
		return copies[1:] // without the claim
	}
	if attachment := w.firstOwn.attachment.DeepCopy(); attachment != nil {
		attachment.Spec.NodeName, attachment.Spec.Source.PersistentVolumeName = nodeName(node), &pv.Name
		copies = append(copies, attachmentKind.copyAs(attachment, attachmentName(pv.Name)))
	}
	return copies
}

// addPending adds claims that wait for the driver, in secondClass. In node deployment, they are spread over the nodes.
func (w *world) addPending(ctx context.Context, size int) error {
	waiting := claim("pending", secondClass)
	waiting.Annotations[wellknown.AnnStorageProvisioner] = driverName
	w.selectNode(waiting, 0)
	first, err := w.cluster.Client().CoreV1().PersistentVolumeClaims(namespace).Create(ctx, waiting, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	return w.storeCopies(ctx, 1, size, func(i int) []cluster.Stored {
		next := first.DeepCopy()
		w.selectNode(next, i)
		return []cluster.Stored{claimKind.copyAs(next, "pending-"+strconv.Itoa(i))}
	})
}

// addSnapshots installs the CRDs, and adds VolumeSnapshots that are ready.
func (w *world) addSnapshots(ctx context.Context, size int) error {
	if err := w.cluster.InstallCRDs(ctx); err != nil {
		return err
	}
	client, err := snapclientset.NewForConfig(w.cluster.Config())
	if err != nil {
		return err
	}

	snapshots := client.SnapshotV1().VolumeSnapshots(namespace)
	ready := fixture.Snapshot("snapshot").Of(ownPrefix+"0").Ready("snapcontent-"+string(uuid.NewUUID()), "1Gi").Finalizer(
		"snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection", "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection").Obj()
	first, err := snapshots.Create(ctx, ready, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	first.Status = ready.Status
	if first, err = snapshots.UpdateStatus(ctx, first, metav1.UpdateOptions{}); err != nil {
		return err
	}

	return w.storeCopies(ctx, 1, size, func(i int) []cluster.Stored {
		return []cluster.Stored{snapshotKind.copyAs(first.DeepCopy(), "snapshot-"+strconv.Itoa(i))}
	})
}
