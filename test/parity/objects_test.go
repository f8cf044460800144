package parity

import (
	"context"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// kinds are those that a scenario may use.
var kinds = map[string]struct {
	apiVersion string
	namespaced bool
}{
	"CSINode":               {"storage.k8s.io/v1", false},
	"CSIStorageCapacity":    {"storage.k8s.io/v1", true},
	"Deployment":            {"apps/v1", true},
	"Namespace":             {"v1", false},
	"Node":                  {"v1", false},
	"PersistentVolume":      {"v1", false},
	"PersistentVolumeClaim": {"v1", true},
	"Pod":                   {"v1", true},
	"ReferenceGrant":        {"gateway.networking.k8s.io/v1beta1", true},
	"ReplicaSet":            {"apps/v1", true},
	"Secret":                {"v1", true},
	"StorageClass":          {"storage.k8s.io/v1", false},
	"VolumeAttachment":      {"storage.k8s.io/v1", false},
	"VolumeAttributesClass": {"storage.k8s.io/v1", false},
	"VolumeSnapshot":        {"snapshot.storage.k8s.io/v1", true},
	"VolumeSnapshotContent": {"snapshot.storage.k8s.io/v1", false},
}

func resourceOf(kind string) schema.GroupVersionResource {
	resource, _ := meta.UnsafeGuessKindToResource(schema.FromAPIVersionAndKind(kinds[kind].apiVersion, kind))
	return resource
}

// resource returns the client for a kind. An empty namespace is that of the play.
func (p *play) resource(kind, namespace string) dynamic.ResourceInterface {
	about, known := kinds[kind]
	if !known {
		p.t.Fatalf("unknown kind %q: add it to the table in objects_test.go", kind)
	}
	if about.namespaced && namespace == "" {
		namespace = p.namespace
	}
	return p.client.Resource(resourceOf(kind)).Namespace(namespace)
}

// withUIDs fills in the placeholders for the UIDs of the objects that have been created.
func (p *play) withUIDs(text string) string {
	for _, object := range slices.Backward(p.created) {
		text = strings.ReplaceAll(text, "$UID("+object.GetName()+")", string(object.GetUID()))
	}
	return text
}

func (p *play) create(objects []unstructured.Unstructured) {
	for _, object := range objects {
		must(p.t, object.UnmarshalJSON([]byte(p.withUIDs(toJSON(p.t, object.Object)))))
		created, err := p.resource(object.GetKind(), object.GetNamespace()).Create(p.t.Context(), &object, metav1.CreateOptions{FieldValidation: "Strict"})
		must(p.t, err)
		p.created = append(p.created, *created)
		p.patchStatus(&object)
	}
}

func (p *play) patch(object *unstructured.Unstructured, subresource ...string) {
	_, err := p.resource(object.GetKind(), object.GetNamespace()).Patch(p.t.Context(), p.withUIDs(object.GetName()),
		types.MergePatchType, []byte(p.withUIDs(toJSON(p.t, object.Object))), metav1.PatchOptions{}, subresource...)
	must(p.t, err)
}

func (p *play) patchStatus(object *unstructured.Unstructured) {
	if object.Object["status"] != nil {
		p.patch(object, "status")
	}
}

func (p *play) delete(reference string) {
	kind, name, _ := strings.Cut(p.withUIDs(reference), "/")
	must(p.t, sidecar.IgnoreNotFound(p.resource(kind, "").Delete(p.t.Context(), name, metav1.DeleteOptions{})))
}

// get returns nil if the object does not exist.
func (p *play) get(reference string) *unstructured.Unstructured {
	kind, name, _ := strings.Cut(p.withUIDs(reference), "/")
	object, err := p.resource(kind, "").Get(p.t.Context(), name, metav1.GetOptions{})
	must(p.t, sidecar.IgnoreNotFound(err))
	return object
}

// list returns the objects of these kinds that belong to the play.
func (p *play) list(kinds ...string) []unstructured.Unstructured {
	var objects []unstructured.Unstructured
	for _, kind := range kinds {
		list, err := p.resource(kind, "").List(context.WithoutCancel(p.t.Context()), metav1.ListOptions{})
		must(p.t, err)
		for _, object := range list.Items {
			ownVolume := field(&object, "spec.claimRef.namespace") == p.namespace || field(&object, "spec.csi.driver") == p.Driver.Name
			if ownVolume || object.GetNamespace() == p.namespace {
				objects = append(objects, object)
			}
		}
	}
	return objects
}

// removeObjects keeps the objects from the sidecars of later plays, which would have to load them, and may have the
// same driver. Errors are ignored, because the control plane is temporary.
func (p *play) removeObjects() {
	ctx := context.WithoutCancel(p.t.Context())
	for _, object := range slices.Concat(p.created, p.list("PersistentVolume", "CSIStorageCapacity")) {
		if object.GetKind() == "Namespace" {
			continue // Its deletion takes more requests than a scenario.
		}
		client := p.resource(object.GetKind(), object.GetNamespace())
		_ = client.Delete(ctx, object.GetName(), *metav1.NewDeleteOptions(0))
		_, _ = client.Patch(ctx, object.GetName(), types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{})
	}
}

func field(object *unstructured.Unstructured, path string) string {
	value, _, _ := unstructured.NestedString(object.Object, strings.Split(path, ".")...)
	return value
}
