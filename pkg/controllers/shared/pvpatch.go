package shared

import (
	"context"
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// This file sends the merge patches that package rebind builds for PersistentVolumes, and finds
// out whether RBAC has forbidden one.

// ApplyPatch patches the PersistentVolume with that name, and returns the result. The error is a Conflict
// if the PersistentVolume has changed since the version from which the patch was built.
func ApplyPatch(
	ctx context.Context, client kubernetes.Interface, name string, patch rebind.Patch,
) (pv *corev1.PersistentVolume, err error) {
	body, err := json.Marshal(patch)
	if err == nil {
		pv, err = client.CoreV1().PersistentVolumes().Patch(ctx, name, types.MergePatchType, body, metav1.PatchOptions{})
	}
	if err != nil {
		return nil, fmt.Errorf("patch PersistentVolume %s: %w", name, err)
	}
	return pv, nil
}

// LacksPermission reports whether it is certain that RBAC has caused the error of ApplyPatch. An admission
// webhook can respond with 403 too, so this may take an access review.
func LacksPermission(ctx context.Context, access *cluster.Access, err error) bool {
	if !apierrors.IsForbidden(err) {
		return false
	}
	refusal := access.Observe(ctx, "patch", err)
	return refusal != nil && access.Denied("patch")
}
