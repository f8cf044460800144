package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// defaultBinder gives kube-controller-manager its default rate limit.
var defaultBinder = cluster.Options{ControllerManagerArgs: []string{"--kube-api-qps=20", "--kube-api-burst=30"}}

// playRebind creates claims again while kube-controller-manager is still releasing their volumes.
func playRebind(ctx context.Context, s *stage, size int) error {
	const rebinding, delay = "rebinding", "24h"
	core := s.cluster.Client().CoreV1()
	class := fixture.Class(rebinding).Provisioner(driverName).Annotation(wellknown.AnnRebind, "true").Annotation(wellknown.AnnDeleteDelay, delay)
	if _, err := s.cluster.Client().StorageV1().StorageClasses().Create(ctx, class.Obj(), metav1.CreateOptions{}); err != nil {
		return fmt.Errorf("create the class: %w", err)
	}
	if err := s.warmUp(ctx); err != nil {
		return err
	}
	before, began := s.proxy.snapshot(), time.Now()
	if err := parallel(size, func(i int) error {
		gone := claim(claimName(i), rebinding)
		gone.Namespace, gone.UID = namespace, types.UID(gone.Name)
		pv := ownPV(fixture.PV("pvc-"+gone.Name).BoundTo(gone).Annotation(wellknown.AnnDeleteDelay, delay))
		pv.Spec.StorageClassName = rebinding
		_, err := core.PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{})
		return err
	}); err != nil {
		return err
	}
	if err := parallel(size, func(i int) error {
		_, err := core.PersistentVolumeClaims(namespace).Create(ctx, claim(claimName(i), rebinding), metav1.CreateOptions{})
		return err
	}); err != nil {
		return err
	}
	if err := s.awaitAllBound(ctx); err != nil {
		return fmt.Errorf("wait until the claims are bound: %w", err)
	}
	if calls := s.driver.Calls(createVolume); len(calls) > 0 {
		return fmt.Errorf("%d claims have got a new volume", len(calls))
	}
	var reads int64
	for op, a := range since(before, s.proxy.snapshot()) {
		if op.Verb == "get" || op.Verb == "list" {
			reads += a.Requests
		}
	}
	s.note("all bound after, s", time.Since(began).Seconds())
	s.note("reads per claim", float64(reads)/float64(size))
	return nil
}

func (s *stage) awaitAllBound(ctx context.Context) error {
	isUnbound := func(c corev1.PersistentVolumeClaim) bool { return c.Status.Phase != corev1.ClaimBound }
	return wait.PollUntilContextCancel(ctx, time.Second, false, func(ctx context.Context) (bool, error) {
		list, err := s.cluster.Client().CoreV1().PersistentVolumeClaims(namespace).List(ctx, metav1.ListOptions{})
		return err == nil && !slices.ContainsFunc(list.Items, isUnbound), err
	})
}
