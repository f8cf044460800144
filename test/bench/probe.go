package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// This file times single volumes. It polls, because a watch would have to list a large cluster.

func poll(ctx context.Context, done wait.ConditionWithContextFunc) error {
	return wait.PollUntilContextCancel(ctx, ownPoll, true, done)
}

// exists interprets the error of a get.
func exists(err error) (bool, error) {
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}

func pvNameOf(claim *corev1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }

// provision creates a claim for the first node, and waits until the program has created its PersistentVolume.
func (w *world) provision(ctx context.Context, name string, program *instance) (*corev1.PersistentVolumeClaim, error) {
	wanted := claim(name, className)
	wanted.Annotations[wellknown.AnnStorageProvisioner] = driverName // or the wait for kube-controller-manager counts too
	wanted.Annotations[wellknown.AnnSelectedNode] = nodeName(0)
	created, err := w.cluster.Client().CoreV1().PersistentVolumeClaims(namespace).Create(ctx, wanted, metav1.CreateOptions{})
	if err != nil {
		return nil, err
	}
	return created, w.awaitPV(ctx, created, program, func(found bool) bool { return found })
}

// awaitPV waits for the PersistentVolume of a claim to appear or disappear.
func (w *world) awaitPV(ctx context.Context, of *corev1.PersistentVolumeClaim, program *instance, done func(found bool) bool) error {
	return poll(ctx, func(ctx context.Context) (bool, error) {
		if !program.process.Running() {
			return false, program.errEnded()
		}
		_, err := w.cluster.Client().CoreV1().PersistentVolumes().Get(ctx, pvNameOf(of), metav1.GetOptions{})
		found, err := exists(err)
		return done(found), err
	})
}

func isGone(found bool) bool { return !found }

// firstVolume creates a claim, and returns when its PersistentVolume appeared. It removes both again.
func (w *world) firstVolume(ctx context.Context, program *instance) (time.Time, error) {
	first, err := w.provision(ctx, "first", program)
	if err != nil {
		return time.Time{}, fmt.Errorf("wait for the first PersistentVolume: %w", err)
	}
	appeared := time.Now()
	if err := w.cluster.Client().CoreV1().PersistentVolumeClaims(namespace).Delete(ctx, first.Name, metav1.DeleteOptions{}); err != nil {
		return time.Time{}, err
	}
	return appeared, w.awaitPV(ctx, first, program, isGone)
}

// release deletes a claim, and does the part of kube-controller-manager in the deletion of its volume.
func (w *world) release(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	claims, pvs := w.cluster.Client().CoreV1().PersistentVolumeClaims(namespace), w.cluster.Client().CoreV1().PersistentVolumes()
	return errors.Join(
		cluster.Modify(ctx, claim.Name, claims.Get, claims.Update, func(c *corev1.PersistentVolumeClaim) { c.Finalizers = nil }),
		claims.Delete(ctx, claim.Name, metav1.DeleteOptions{}),
		cluster.Modify(ctx, pvNameOf(claim), pvs.Get, pvs.Update, func(pv *corev1.PersistentVolume) { pv.Finalizers = []string{wellknown.FinalizerPV} }),
		cluster.Modify(ctx, pvNameOf(claim), pvs.Get, pvs.UpdateStatus, func(pv *corev1.PersistentVolume) { pv.Status.Phase = corev1.VolumeReleased }),
	)
}
