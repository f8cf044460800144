package e2e

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"

	admissionv1 "k8s.io/api/admission/v1"
	admissionregistrationv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// serveWebhook registers a mutating webhook until the test ends. The configuration must select only
// the objects of this test.
func (s *environment) serveWebhook(hook admissionregistrationv1.MutatingWebhook, response admissionv1.AdmissionResponse) {
	s.t.Helper()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var review admissionv1.AdmissionReview
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		review.Response = response.DeepCopy()
		review.Response.UID = review.Request.UID
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(review) // The API server reports a broken response.
	}))
	s.t.Cleanup(server.Close)

	hook.Name = "test.example.com"
	hook.AdmissionReviewVersions = []string{"v1"}
	hook.SideEffects = new(admissionregistrationv1.SideEffectClassNone)
	hook.TimeoutSeconds = new(int32(30))
	hook.ClientConfig = admissionregistrationv1.WebhookClientConfig{
		URL:      &server.URL,
		CABundle: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}),
	}

	configurations := s.Client.AdmissionregistrationV1().MutatingWebhookConfigurations()
	cluster.Create(s.t, configurations.Create, &admissionregistrationv1.MutatingWebhookConfiguration{
		Name:     s.Namespace,
		Webhooks: []admissionregistrationv1.MutatingWebhook{hook},
	})
	s.cleanUp(func(ctx context.Context) error {
		return configurations.Delete(ctx, s.Namespace, metav1.DeleteOptions{})
	})
}

func webhookRules(operation admissionregistrationv1.OperationType, resource string) []admissionregistrationv1.RuleWithOperations {
	return []admissionregistrationv1.RuleWithOperations{{
		Operations: []admissionregistrationv1.OperationType{operation},
		APIGroups:  []string{""}, APIVersions: []string{"v1"}, Resources: []string{resource},
	}}
}

// refusePodDeletions keeps the pods of the namespaces with these labels, such as the named pod.
func (s *environment) refusePodDeletions(namespaceLabels map[string]string, pod string) {
	s.t.Helper()
	s.serveWebhook(admissionregistrationv1.MutatingWebhook{
		Rules:             webhookRules(admissionregistrationv1.Delete, "pods"),
		NamespaceSelector: &metav1.LabelSelector{MatchLabels: namespaceLabels},
	}, admissionv1.AdmissionResponse{})

	await.Until(s.t, "the webhook is in effect", func() bool {
		return s.Client.CoreV1().Pods(s.Namespace).Delete(s.t.Context(), pod, metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}) != nil
	})
}

// enforceDelete sets the reclaim policy Delete on every update of the PersistentVolume.
func (s *environment) enforceDelete(pvName string) {
	s.t.Helper()
	labels := map[string]string{"enforced": s.Namespace}
	s.changePV(pvName, func(pv *corev1.PersistentVolume) { pv.Labels = labels })
	s.serveWebhook(admissionregistrationv1.MutatingWebhook{
		Rules:          webhookRules(admissionregistrationv1.Update, "persistentvolumes"),
		ObjectSelector: &metav1.LabelSelector{MatchLabels: labels},
	}, admissionv1.AdmissionResponse{
		Allowed:   true,
		PatchType: new(admissionv1.PatchTypeJSONPatch),
		Patch:     []byte(`[{"op":"add","path":"/spec/persistentVolumeReclaimPolicy","value":"Delete"}]`),
	})

	await.Eventually(s.t, "the webhook is in effect", func(ctx context.Context) (bool, error) {
		retain := []byte(`{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
		dryRun := metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}}
		pv, err := s.Client.CoreV1().PersistentVolumes().Patch(ctx, pvName, types.MergePatchType, retain, dryRun)
		return err == nil && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete, err
	})
}
