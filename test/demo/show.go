package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// showObjects prints the claim, its PersistentVolume and events, and the driver's calls.
func (d *demo) showObjects(ctx context.Context) error {
	client := d.cluster.Client().CoreV1()
	claim, err := client.PersistentVolumeClaims(namespace).Get(ctx, claimName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	pv, err := client.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	events, err := d.events(ctx, claim)
	if err != nil {
		return err
	}
	d.table("PersistentVolumeClaim",
		"name", claim.Namespace+"/"+claim.Name,
		"status", string(claim.Status.Phase),
		"capacity", claim.Status.Capacity.Storage().String(),
		"class", *claim.Spec.StorageClassName)
	rows := []string{
		"name", pv.Name,
		"status", string(pv.Status.Phase),
		"capacity", pv.Spec.Capacity.Storage().String(),
		"reclaim policy", string(pv.Spec.PersistentVolumeReclaimPolicy),
		"finalizers", strings.Join(pv.Finalizers, ", "),
	}
	if csi := pv.Spec.CSI; csi != nil {
		rows = append(rows, "driver", csi.Driver, "volume", csi.VolumeHandle)
	}
	d.table("PersistentVolume", rows...)
	rows = nil
	for _, event := range events {
		rows = append(rows, event.Reason, event.Message)
	}
	d.table("PVC events", rows...)
	d.showCalls()
	return nil
}

// table prints a title and pairs of name and value.
func (d *demo) table(title string, pairs ...string) {
	d.println("")
	d.println("%s", title)
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	for pair := range slices.Chunk(pairs, 2) {
		fmt.Fprintf(w, "  %s\t%s\n", pair[0], pair[1])
	}
	_ = w.Flush() // Writing to memory cannot fail.
	for line := range strings.Lines(b.String()) {
		d.println("%s", line)
	}
}

// events returns the claim's events, oldest first. They are written in the background, so it waits for ProvisioningSucceeded.
func (d *demo) events(ctx context.Context, claim *corev1.PersistentVolumeClaim) ([]corev1.Event, error) {
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	var events []corev1.Event
	err := d.provisioner.WaitReady(ctx, func(ctx context.Context) error {
		list, err := d.cluster.Client().CoreV1().Events(namespace).List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.uid=" + string(claim.UID)})
		if err != nil {
			return err
		}
		events = list.Items
		if !slices.ContainsFunc(events, func(e corev1.Event) bool { return e.Reason == "ProvisioningSucceeded" }) {
			return errors.New("no ProvisioningSucceeded event yet")
		}
		return nil
	})
	slices.SortStableFunc(events, func(a, b corev1.Event) int { return a.LastTimestamp.Compare(b.LastTimestamp.Time) })
	return events, err
}

// showCalls prints the driver's calls since the last time. Its log has one line per call.
func (d *demo) showCalls() {
	log := d.driver.Log()
	d.println("")
	d.println("Calls to the driver")
	for line := range strings.Lines(log[d.callsShown:]) {
		if !strings.Contains(line, "NodeGetCapabilities") { // kubelet calls this about five times per mount.
			d.println("  %s", line)
		}
	}
	d.callsShown = len(log)
}
