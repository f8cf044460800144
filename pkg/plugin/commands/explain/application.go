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
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file explains a pod or a workload, together called an application, by explaining the PVC
// that most likely holds it up.

// kindJob is not among the kinds of package workload, because no Job runs a sidecar.
const kindJob workload.Kind = "Job"

// explainApplication explains the PVC that holds up the pod or workload that the user has named.
func (inv *invocation) explainApplication(ctx context.Context) (query.Answer, error) {
	// An argument such as pod/NAME can also mean a PVC in the namespace "pod", which takes precedence.
	mayBeDeletedClaim := false
	if inv.claimName != "" {
		claims := inv.api.Core.CoreV1().PersistentVolumeClaims(inv.namespace)
		_, err := claims.Get(ctx, inv.claimName, metav1.GetOptions{})
		mayBeDeletedClaim = apierrors.IsNotFound(err)
		if !mayBeDeletedClaim && !apierrors.IsForbidden(err) {
			return inv.explainNamedObject(ctx)
		}
	}

	namespace, err := inv.applicationNamespace(ctx)
	if err != nil {
		return nil, err
	}
	pods := waits.Pods{}
	app, err := readApplication(ctx, inv.api.Caches, namespace, inv.app, pods.Add)
	if err == nil {
		return inv.explainClaimOf(ctx, app, pods)
	}

	err = fmt.Errorf("%s %s/%s: %w", inv.app.Kind, namespace, inv.app.Name, err)
	if mayBeDeletedClaim {
		// The error about the missing PVC says whether it has left a volume behind.
		_, claimErr := inv.explainNamedObject(ctx)
		err = errors.Join(err, claimErr)
	}
	return nil, err
}

// applicationNamespace returns the value of --namespace, or else the namespace of the current
// context.
func (inv *invocation) applicationNamespace(ctx context.Context) (string, error) {
	if inv.appNamespace != "" {
		return inv.appNamespace, nil
	}
	return cluster.Namespace(ctx, inv.Address())
}

// explainClaimOf chooses one PVC of the application and explains it as if the user had named it. A
// note lists the application's other PVCs. pods are those of its whole namespace.
func (inv *invocation) explainClaimOf(
	ctx context.Context, app waits.Application, pods waits.Pods,
) (query.Answer, error) {
	inv.namespace = app.Object.GetNamespace()
	inv.followNamespace(ctx)
	inv.related.Pods = waits.Known(pods, nil)
	inv.related.TroubledPods = inv.related.Pods
	inv.related.Now = inv.clock.Now()
	inv.related.AskAbout(app)

	claimNames := app.Claims()
	if len(claimNames) == 0 {
		return inv.reportWithoutClaims(app), nil
	}

	// A user who may not list PersistentVolumes still gets a limited answer.
	if err := inv.listClusterAndStorage(ctx); err != nil && !apierrors.IsForbidden(err) {
		return nil, err
	}
	inv.readAhead()
	inv.claimName = inv.related.Choose(app)
	answer, err := inv.explainNamedObject(ctx)
	if len(claimNames) == 1 {
		return answer, err
	}

	others := slices.DeleteFunc(claimNames, func(name string) bool { return name == inv.claimName })
	note := fmt.Sprintf("%s %s also uses PVC %s.",
		inv.app.Kind, inv.app.Name, waits.Quote(waits.Enumerate(others, ", ")))
	report, hasReport := answer.(reportJSON)
	if !hasReport {
		return nil, fmt.Errorf("%w\n%s", err, note)
	}
	report.Notes = append(report.Notes, note)
	report.shortNotes = append(report.shortNotes, note)
	return report, err
}

// reportWithoutClaims returns the report about an application that uses no PVC.
func (inv *invocation) reportWithoutClaims(app waits.Application) reportJSON {
	description := inv.related.WithoutClaims(app)
	notes := inv.related.SchedulingNotes(types.NamespacedName{Namespace: inv.namespace})

	report := newReport(driver.Identity{}, "")
	report.Object = reportObject{
		Kind:      string(inv.app.Kind),
		Namespace: inv.namespace,
		Name:      inv.app.Name,
		UID:       app.Object.GetUID(),
	}
	report.setExplanation(Explanation{
		Answer:     AnswerNothing,
		Status:     StatusIdle,
		Cause:      "it " + description,
		Notes:      notes,
		shortNotes: notes,
	})
	report.Summary = fmt.Sprintf("%s %s/%s %s", inv.app.Kind, inv.namespace, inv.app.Name, description)
	return report
}

// readApplication reads a pod or workload together with its pods. It returns ErrNoObject if the pod
// or workload doesn't exist. It calls onPod with each pod of the namespace.
func readApplication(
	ctx context.Context, client kubernetes.Interface, namespace string, ref workload.Ref, onPod func(*corev1.Pod),
) (waits.Application, error) {
	var app waits.Application
	list := client.CoreV1().Pods(namespace).List
	err := locate.Each(ctx, locate.Query{Resource: "pods"}, list, func(pod *corev1.Pod) {
		onPod(pod)
		if slices.Contains(podAndOwnerRefs(pod), ref) {
			app.Pods = append(app.Pods, pod.DeepCopy())
		}
	})
	if err != nil {
		return app, err
	}

	apps := client.AppsV1()
	switch ref.Kind {
	case workload.Pod:
		i := slices.IndexFunc(app.Pods, func(pod *corev1.Pod) bool { return pod.Name == ref.Name })
		if i < 0 {
			return app, ErrNoObject
		}
		app.Object = app.Pods[i]
	case workload.Deployment:
		app.Object, err = apps.Deployments(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case workload.StatefulSet:
		app.Object, err = apps.StatefulSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case workload.DaemonSet:
		app.Object, err = apps.DaemonSets(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	case kindJob:
		app.Object, err = client.BatchV1().Jobs(namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	}

	if apierrors.IsNotFound(err) {
		return app, ErrNoObject
	}
	if apierrors.IsForbidden(err) && len(app.Pods) > 0 {
		// The ClusterRole of an earlier release has no rule for Jobs, so the pods have to suffice.
		app.Object = &metav1.ObjectMeta{Namespace: namespace, Name: ref.Name}
		return app, nil
	}
	return app, err
}

// podAndOwnerRefs returns references to the pod itself and to the workload that it belongs to.
func podAndOwnerRefs(pod *corev1.Pod) []workload.Ref {
	owner := workload.OfPod(pod).Ref
	if controller := metav1.GetControllerOfNoCopy(pod); controller != nil && controller.Kind == string(kindJob) {
		owner = workload.Ref{Kind: kindJob, Name: controller.Name}
	}
	return []workload.Ref{{Kind: workload.Pod, Name: pod.Name}, owner}
}
