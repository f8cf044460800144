package e2e

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// applyExample creates the objects of a file in deploy/examples, with the names of this test.
func (s *environment) applyExample(file string, names *strings.Replacer) {
	s.t.Helper()
	client := must[*dynamic.DynamicClient](s.t)(dynamic.NewForConfig(s.Cluster.Config()))
	for document := range strings.SplitSeq(names.Replace(string(deploy.ReadFile(s.t, "examples", file))), "\n---\n") {
		object := &unstructured.Unstructured{}
		if err := yaml.UnmarshalStrict([]byte(document), &object.Object); err != nil {
			s.t.Fatalf("%s: %v", file, err)
		}
		resource, _ := meta.UnsafeGuessKindToResource(object.GroupVersionKind())
		objects := client.Resource(resource).Namespace(object.GetNamespace())
		if _, err := objects.Create(s.t.Context(), object, metav1.CreateOptions{FieldValidation: "Strict"}); err != nil {
			s.t.Fatalf("%s: %v", file, err)
		}
		s.cleanUp(func(ctx context.Context) error { return objects.Delete(ctx, object.GetName(), metav1.DeleteOptions{}) })
	}
}

func TestExamplesGetVolumes(t *testing.T) {
	t.Parallel()
	w := sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{
		Capabilities: []memdriver.Capability{memdriver.CreateDelete, memdriver.Clone, memdriver.Snapshot, memdriver.Modify},
	}, "base", "secrets", "snapshots", "cross-namespace", "volumeattributesclasses")
	s := &environment{World: w, t: t}
	s.sidecar = sidecar.Start(t, w.Options("--feature-gates=CrossNamespaceVolumeDataSource=true"))
	teamB := *w
	teamB.Namespace = s.createNamespace()
	names := strings.NewReplacer("csi.example.com", w.Driver.Name(), "example-", w.Namespace+"-", "team-a", w.Namespace, "team-b", teamB.Namespace,
		"namespace: default", "namespace: "+w.Namespace)

	for _, file := range []string{"classes.yaml", "claim.yaml", "block.yaml", "secrets.yaml", "clone.yaml"} {
		s.applyExample(file, names)
	}
	s.createSnapshot("nightly", "data")
	s.applyExample("restore.yaml", names)
	s.applyExample("other-namespace.yaml", names)
	if _, pv := s.Bound(t, "data"); pv.Spec.CSI.FSType != "ext4" {
		t.Errorf("file system %q", pv.Spec.CSI.FSType)
	}
	if _, pv := s.Bound(t, "block"); *pv.Spec.VolumeMode != corev1.PersistentVolumeBlock {
		t.Errorf("volume mode %q", *pv.Spec.VolumeMode)
	}
	if _, pv := s.Bound(t, "private"); *pv.Spec.CSI.NodeStageSecretRef != (corev1.SecretReference{Name: "private-key", Namespace: w.Namespace}) {
		t.Errorf("secret %v", pv.Spec.CSI.NodeStageSecretRef)
	}
	s.Bound(t, "clone")
	s.Bound(t, "restored")
	teamB.Bound(t, "borrowed")
	if s.Cluster.Has(cluster.AttributesClasses) {
		s.applyExample("attributes.yaml", names)
		if _, pv := s.Bound(t, "fast"); pv.Spec.VolumeAttributesClassName == nil {
			t.Error("no VolumeAttributesClass")
		}
	}

	// A pod needs the default service account. The test stands in for the scheduler.
	claims := s.Client.CoreV1().PersistentVolumeClaims(w.Namespace)
	await.Eventually(t, "there is a default service account", func(ctx context.Context) (bool, error) {
		_, err := s.Client.CoreV1().ServiceAccounts(w.Namespace).Get(ctx, "default", metav1.GetOptions{})
		return err == nil, sidecar.IgnoreNotFound(err)
	})
	s.applyExample("ephemeral.yaml", names)
	await.Eventually(t, "the claim of the pod has a node", func(ctx context.Context) (bool, error) {
		err := cluster.Modify(ctx, "job-scratch", claims.Get, claims.Update, func(claim *corev1.PersistentVolumeClaim) {
			metav1.SetMetaDataAnnotation(&claim.ObjectMeta, wellknown.AnnSelectedNode, "some-node")
		})
		return err == nil, sidecar.IgnoreNotFound(err)
	})
	s.Bound(t, "job-scratch")
}

func TestManualQuotesExamples(t *testing.T) {
	t.Parallel()
	var examples strings.Builder
	for _, file := range must[[]os.DirEntry](t)(os.ReadDir(deploy.Path(t, "examples"))) {
		examples.Write(deploy.ReadFile(t, "examples", file.Name()))
	}
	quotes := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(deploy.ReadFile(t, "..", "docs", "volumes.md")), -1)
	if len(quotes) == 0 {
		t.Error("the page quotes no manifest")
	}
	for _, quote := range quotes {
		if !strings.Contains(examples.String(), quote[1]) {
			t.Errorf("no example has:\n%s", quote[1])
		}
	}
}
