package explain

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/deleted"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// This file builds the error for a PVC that doesn't exist. The hints in it are optional, so most
// are left out if the objects behind them cannot be read.

// missingClaimError returns an error that wraps ErrNoObject. Its further lines say who needs the
// PVC, why it wasn't created, and which other object the user may mean.
func (x *Explainer) missingClaimError(ctx context.Context, key types.NamespacedName) error {
	related := x.relatedObjects(ctx, key.Namespace)
	wait := related.OfMissing(key)
	schedulingNotes := related.SchedulingNotes(key)

	err := fmt.Errorf("PVC %s: %w", key, ErrNoObject)
	if wait.Level == waits.Failing {
		// An attempt to create the PVC has failed, so the cause is known and needs no guesses.
		err = withLines(err, wait.Cause)
		return withLines(err, schedulingNotes...)
	}

	if quotas := describeExhaustedQuotas(related); len(quotas) > 0 {
		err = fmt.Errorf("%w; a quota may prevent its creation: %s", err, strings.Join(quotas, "; "))
	}
	err = withLines(err,
		wait.Cause,
		related.SimilarClaims(key),
		x.otherNamespacesHint(ctx, key.Name),
		x.applicationHint(ctx, key),
	)
	return withLines(err, schedulingNotes...)
}

// withRemainingVolumes appends to the error about a missing PVC which volumes are left from earlier
// PVCs with its name.
func (inv *invocation) withRemainingVolumes(ctx context.Context, notFoundErr error) error {
	description, err := inv.describeDeletedClaim(ctx)
	if err != nil {
		return fmt.Errorf("%w\nIt is unknown whether it left a volume behind: %s",
			notFoundErr, waits.Unreadable("list persistentvolumes and storageclasses", err))
	}

	if len(description.Paragraphs) == 0 {
		return notFoundErr
	}
	return fmt.Errorf("%w\n%s", notFoundErr, strings.Join(description.Paragraphs, "\n"))
}

// describeDeletedClaim returns what the command deleted says about the named PVC, which doesn't
// exist.
func (inv *invocation) describeDeletedClaim(ctx context.Context) (deleted.Description, error) {
	if err := inv.listStorage(ctx); err != nil {
		return deleted.Description{}, err
	}

	key := types.NamespacedName{Namespace: inv.namespace, Name: inv.claimName}
	return inv.storage.describer.Describe(ctx, key, nil)
}

// withLines appends the lines that aren't empty to the error.
func withLines(err error, lines ...string) error {
	for _, line := range lines {
		if line != "" {
			err = fmt.Errorf("%w\n%s", err, line)
		}
	}
	return err
}

// applicationHint suggests the command for a pod or workload that has the name of the missing PVC.
// It returns "" if it finds none.
func (x *Explainer) applicationHint(ctx context.Context, key types.NamespacedName) string {
	var suggestion string
	list := x.Reader.Client.CoreV1().Pods(key.Namespace).List
	_ = locate.Each(ctx, locate.Query{Resource: "pods"}, list, func(pod *corev1.Pod) {
		// A chart often gives a Deployment and its PVC the same name. The user then does mean the PVC.
		if usesClaim(pod, key.Name) {
			return
		}
		for _, ref := range podAndOwnerRefs(pod) {
			if ref.Name == key.Name {
				explainCommand := hint.Plugin("explain %s/%s -n %s", ref.Kind.Arg(), ref.Name, key.Namespace)
				suggestion = fmt.Sprintf("a %s has this name: run %s", ref.Kind, explainCommand)
			}
		}
	})
	return suggestion
}

// usesClaim reports whether one of the pod's volumes refers to the PVC with that name.
func usesClaim(pod *corev1.Pod, claimName string) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return waits.ClaimName(pod, &v) == claimName
	})
}

// otherNamespacesHint says which namespaces have a PVC with that name. It returns "" if it finds
// none.
func (x *Explainer) otherNamespacesHint(ctx context.Context, claimName string) string {
	var namespaces []string
	byName := locate.Named("persistentvolumeclaims", claimName)
	list := x.Reader.Client.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll).List
	err := locate.Each(ctx, byName, list, func(claim *corev1.PersistentVolumeClaim) {
		namespaces = append(namespaces, claim.Namespace)
	})
	if err != nil || len(namespaces) == 0 {
		return ""
	}

	return "a PVC of this name exists in namespace " + waits.Enumerate(namespaces, ", ") +
		", but a pod can use only those of its own namespace"
}

// describeExhaustedQuotas returns a sorted phrase for each exhausted limit of a ResourceQuota that
// may prevent the creation of a PVC. It returns nil if the quotas cannot be read.
func describeExhaustedQuotas(related *waits.Cluster) []string {
	quotas, err := related.Quotas()
	if err != nil {
		return nil
	}

	var exhausted []string
	for _, quota := range quotas {
		for resource, limit := range quota.Status.Hard {
			used := quota.Status.Used[resource]
			if limitsClaims(resource) && used.Cmp(limit) >= 0 {
				exhausted = append(exhausted, fmt.Sprintf("ResourceQuota %s: %s %s of %s are used",
					quota.Name, resource, used.String(), limit.String()))
			}
		}
	}
	slices.Sort(exhausted)
	return exhausted
}

// limitsClaims reports whether a quota on the resource limits the size or the number of PVCs,
// either in total or for one StorageClass.
func limitsClaims(resource corev1.ResourceName) bool {
	name := string(resource)
	return strings.Contains(name, "requests.storage") || strings.Contains(name, "persistentvolumeclaims")
}
