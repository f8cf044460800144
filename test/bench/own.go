package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

// ownPrefix is the prefix of claims whose volumes exist before the program starts.
const ownPrefix = "own-"

// ownPoll is how often the API server is asked for an object that is awaited.
const ownPoll = 20 * time.Millisecond

// growOwn adds bound volumes of the driver. The control plane creates and binds the first. The others are copies of it
// in etcd, because 50,000 would otherwise take many minutes.
func (w *world) growOwn(ctx context.Context, size int) error {
	if size == w.own {
		return nil
	}
	if w.own == 0 {
		if err := w.createOwn(ctx, ownPrefix+"0"); err != nil {
			return err
		}
		w.own = 1
	}
	claim, pv, err := w.awaitOwn(ctx, ownPrefix+"0")
	if err != nil {
		return err
	}
	var copies []cluster.Stored
	for ; w.own < size; w.own++ {
		copies = append(copies, copyOwn(claim, pv, ownPrefix+strconv.Itoa(w.own))...)
	}
	if err := w.cluster.Store(ctx, copies); err != nil {
		return err
	}
	_, _, err = w.awaitOwn(ctx, ownPrefix+strconv.Itoa(size-1))
	return err
}

// createOwn creates a claim and its PersistentVolume as they are long after provisioning.
func (w *world) createOwn(ctx context.Context, name string) error {
	pvName := "pvc-" + name
	claim := claim(name, className)
	claim.Spec.VolumeName = pvName
	claim.Annotations[wellknown.AnnStorageProvisioner], claim.Annotations["pv.kubernetes.io/bind-completed"] = driverName, "yes"
	client := w.cluster.Client().CoreV1()
	claim, err := client.PersistentVolumeClaims(namespace).Create(ctx, claim, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	pv := fixture.PV(pvName).Class(className).Driver(driverName).ProvisionedBy(driverName).Handle("volume-of-" + name).
		BoundTo(claim).Obj()
	_, err = client.PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
	return err // kube-controller-manager binds them
}

// awaitOwn waits until the watch cache of the API server has a claim and its PersistentVolume, both bound.
func (w *world) awaitOwn(ctx context.Context, name string) (claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, err error) {
	client, cached := w.cluster.Client().CoreV1(), metav1.GetOptions{ResourceVersion: "0"}
	err = wait.PollUntilContextCancel(ctx, ownPoll, true, func(ctx context.Context) (_ bool, err error) {
		if claim, err = client.PersistentVolumeClaims(namespace).Get(ctx, name, cached); err == nil {
			pv, err = client.PersistentVolumes().Get(ctx, "pvc-"+name, cached)
		}
		if apierrors.IsNotFound(err) {
			return false, nil
		}
		return err == nil && claim.Status.Phase == corev1.ClaimBound && pv.Status.Phase == corev1.VolumeBound, err
	})
	return claim, pv, err
}

// copyOwn returns copies of a claim and its PersistentVolume for a claim of another name.
func copyOwn(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume, name string) []cluster.Stored {
	claim, pv = claim.DeepCopy(), pv.DeepCopy()
	claim.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: wellknown.KindClaim}
	claim.Name, claim.UID, claim.ResourceVersion, claim.Spec.VolumeName = name, uuid.NewUUID(), "", "pvc-"+name
	pv.TypeMeta = metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolume"}
	pv.Name, pv.UID, pv.ResourceVersion, pv.Spec.CSI.VolumeHandle = claim.Spec.VolumeName, uuid.NewUUID(), "", "volume-of-"+name
	pv.Spec.ClaimRef.Name, pv.Spec.ClaimRef.UID = name, claim.UID
	return []cluster.Stored{
		{Key: "persistentvolumeclaims/" + namespace + "/" + name, Object: claim},
		{Key: "persistentvolumes/" + pv.Name, Object: pv},
	}
}

// firstVolume creates a claim, and returns when its PersistentVolume appeared. It removes both again.
func (w *world) firstVolume(ctx context.Context) (time.Time, error) {
	client, first := w.cluster.Client().CoreV1(), claim("first", className)
	first.Annotations[wellknown.AnnStorageProvisioner] = driverName // or the wait for kube-controller-manager counts too
	first, err := client.PersistentVolumeClaims(namespace).Create(ctx, first, metav1.CreateOptions{})
	if err != nil {
		return time.Time{}, err
	}
	await := func(exists bool) error {
		return wait.PollUntilContextCancel(ctx, ownPoll, true, func(ctx context.Context) (bool, error) {
			_, err := client.PersistentVolumes().Get(ctx, "pvc-"+string(first.UID), metav1.GetOptions{})
			if apierrors.IsNotFound(err) {
				return !exists, nil
			}
			return exists, err
		})
	}
	if err := await(true); err != nil {
		return time.Time{}, fmt.Errorf("wait for the first PersistentVolume: %w", err)
	}
	appeared := time.Now()
	if err := client.PersistentVolumeClaims(namespace).Delete(ctx, first.Name, metav1.DeleteOptions{}); err != nil {
		return time.Time{}, err
	}
	return appeared, await(false)
}
