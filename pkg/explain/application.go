package explain

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// kindJob is not among the kinds of package workload, because no Job runs a sidecar.
const kindJob workload.Kind = "Job"

// explainApplication explains the PVC that holds up the pod or workload that the user has named.
func (q *inquiry) explainApplication(ctx context.Context) (_ query.Answer, err error) {
	// An argument such as pod/NAME can also mean a PVC in the namespace "pod", which takes precedence.
	mayBeDeletedClaim := false
	if q.claim != "" {
		_, err := q.api.Core.CoreV1().PersistentVolumeClaims(q.namespace).Get(ctx, q.claim, metav1.GetOptions{})
		mayBeDeletedClaim = apierrors.IsNotFound(err)
		if !mayBeDeletedClaim && !apierrors.IsForbidden(err) {
			return q.explainNamed(ctx)
		}
	}

	namespace := q.appNamespace
	if namespace == "" {
		namespace, err = cluster.Namespace(ctx, q.Address())
		if err != nil {
			return nil, err
		}
	}
	app, err := readApplication(ctx, q.api.Caches, namespace, q.app)
	if err == nil {
		return q.explainClaimOf(ctx, app)
	}

	err = fmt.Errorf("%s %s/%s: %w", q.app.Kind, namespace, q.app.Name, err)
	if mayBeDeletedClaim {
		_, claimErr := q.explainNamed(ctx)
		err = errors.Join(err, claimErr)
	}
	return nil, err
}

func (q *inquiry) explainClaimOf(ctx context.Context, app waits.Application) (query.Answer, error) {
	q.namespace = app.Object.GetNamespace()
	q.followed = follow.New(ctx, q.api.Caches, q.namespace)
	q.followed.Now = q.clock.Now()
	q.followed.AskAbout(app)
	claims := app.Claims()
	if len(claims) == 0 {
		j := newReport(driver.Identity{}, "")
		j.Object = reportObject{Kind: string(q.app.Kind), Namespace: q.namespace, Name: q.app.Name, UID: app.Object.GetUID()}
		text := q.followed.WithoutClaims(app)
		notes := q.followed.SchedulingNotes(types.NamespacedName{Namespace: q.namespace})
		j.setExplanation(Explanation{Answer: AnswerNothing, Status: StatusIdle, Cause: "it " + text, Notes: notes, told: notes})
		j.Summary = fmt.Sprintf("%s %s/%s %s", q.app.Kind, q.namespace, q.app.Name, text)
		return j, nil
	}

	if err := q.list(ctx); err != nil && !apierrors.IsForbidden(err) {
		return nil, err
	}
	q.claim = q.followed.Choose(app)
	answer, err := q.explainNamed(ctx)
	if len(claims) == 1 {
		return answer, err
	}

	others := slices.DeleteFunc(claims, func(name string) bool { return name == q.claim })
	note := fmt.Sprintf("%s %s also uses PVC %s.", q.app.Kind, q.app.Name, waits.Quote(waits.Enumerate(others, ", ")))
	if j, ok := answer.(reportJSON); ok {
		j.Notes = append(j.Notes, note)
		j.told = append(j.told, note)
		return j, err
	}
	return nil, fmt.Errorf("%w\n%s", err, note)
}

// readApplication returns ErrNoObject if the pod or workload doesn't exist.
func readApplication(ctx context.Context, client kubernetes.Interface, namespace string, ref workload.Ref) (app waits.Application, err error) {
	pods := client.CoreV1().Pods(namespace)
	err = locate.Each(ctx, locate.Query{Resource: "pods"}, pods.List, func(pod *corev1.Pod) {
		if slices.Contains(refsOf(pod), ref) {
			app.Pods = append(app.Pods, pod.DeepCopy())
		}
	})
	if err != nil {
		return app, err
	}

	switch apps := client.AppsV1(); ref.Kind {
	case workload.Pod:
		app.Object, err = pods.Get(ctx, ref.Name, metav1.GetOptions{})
	case workload.Deployment:
		app.Object, err = apps.Deployments(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case workload.StatefulSet:
		app.Object, err = apps.StatefulSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case workload.DaemonSet:
		app.Object, err = apps.DaemonSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case kindJob:
		app.Object, err = client.BatchV1().Jobs(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	}
	switch {
	case apierrors.IsNotFound(err):
		return app, ErrNoObject
	case apierrors.IsForbidden(err) && len(app.Pods) > 0: // The ClusterRole of an earlier release has no rule for Jobs.
		app.Object = &metav1.ObjectMeta{Namespace: namespace, Name: ref.Name}
		return app, nil
	}
	return app, err
}

// refsOf returns the pod itself, and the workload that it belongs to.
func refsOf(pod *corev1.Pod) []workload.Ref {
	parent := workload.OfPod(pod).Ref
	if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && owner.Kind == string(kindJob) {
		parent = workload.Ref{Kind: kindJob, Name: owner.Name}
	}
	return []workload.Ref{{Kind: workload.Pod, Name: pod.Name}, parent}
}
