package explain

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
)

// notFound returns the error for a PVC that doesn't exist. Further lines say who needs it, why it
// wasn't created, and which PVC may be meant.
func (x *Explainer) notFound(ctx context.Context, key types.NamespacedName) error {
	c := x.follow(ctx, key.Namespace)
	err := fmt.Errorf("PVC %s: %w", key, ErrNoObject)
	w := c.OfMissing(key)
	notes := c.SchedulingNotes(key)
	if w.Level == waits.Failing {
		return withLines(withLines(err, w.Cause), notes...)
	}

	if quotas := exhaustedQuotas(c); len(quotas) > 0 {
		err = fmt.Errorf("%w; a quota may prevent its creation: %s", err, strings.Join(quotas, "; "))
	}
	err = withLines(err, w.Cause, c.SimilarClaims(key), x.namesakes(ctx, key.Name), x.applicationHint(ctx, key))
	return withLines(err, notes...)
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

// applicationHint returns the command for a pod or workload that has the name of the missing PVC,
// or "" if none is seen.
func (x *Explainer) applicationHint(ctx context.Context, key types.NamespacedName) (text string) {
	_ = locate.Each(ctx, locate.Query{Resource: "pods"}, x.Reader.Client.CoreV1().Pods(key.Namespace).List, func(pod *corev1.Pod) {
		// A chart often gives a Deployment and its PVC the same name.
		namesClaim := slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool { return waits.ClaimName(pod, &v) == key.Name })
		for _, ref := range refsOf(pod) {
			if ref.Name == key.Name && !namesClaim {
				text = fmt.Sprintf("a %s has this name: run %s", ref.Kind, hint.Plugin("explain "+ref.Arg()+" -n "+key.Namespace))
			}
		}
	})
	return text
}

// namesakes says which namespaces have a PVC of that name, or returns "".
func (x *Explainer) namesakes(ctx context.Context, name string) string {
	var namespaces []string
	list := x.Reader.Client.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll).List
	err := locate.Each(ctx, locate.Named("persistentvolumeclaims", name), list, func(claim *corev1.PersistentVolumeClaim) {
		namespaces = append(namespaces, claim.Namespace)
	})
	if err != nil || len(namespaces) == 0 {
		return ""
	}
	return "a PVC of this name exists in namespace " + waits.Enumerate(namespaces, ", ") + ", but a pod can use only those of its own namespace"
}

// exhaustedQuotas describes the ResourceQuotas of a namespace that may prevent the creation of a claim.
func exhaustedQuotas(c *waits.Cluster) []string {
	quotas, err := c.Quotas()
	if err != nil {
		return nil
	}
	var exhausted []string
	for _, quota := range quotas {
		for name, hard := range quota.Status.Hard {
			used := quota.Status.Used[name]
			limitsClaims := strings.Contains(string(name), "requests.storage") || strings.Contains(string(name), "persistentvolumeclaims")
			if limitsClaims && used.Cmp(hard) >= 0 {
				exhausted = append(exhausted, fmt.Sprintf("ResourceQuota %s: %s %s of %s are used", quota.Name, name, used.String(), hard.String()))
			}
		}
	}
	slices.Sort(exhausted)
	return exhausted
}
