package fakeapi

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/utils/ptr"
)

// rules is the tracker that requests see. client-go applies a patch, and passes the result to Patch. The caller holds
// the lock of the store. Writes change their argument to what is stored, which is the response.
type rules struct {
	clienttesting.ObjectTracker
	store *Store
}

// Create fills in the metadata that the object lacks.
func (r rules) Create(resource schema.GroupVersionResource, o runtime.Object, namespace string, _ ...metav1.CreateOptions) error {
	object := asObject(o)
	object.SetNamespace(namespace)
	if object.GetName() == "" && object.GetGenerateName() != "" {
		object.SetName(fmt.Sprintf("%s%05d", object.GetGenerateName(), r.store.writes[resource]))
	}
	object.SetUID(cmp.Or(object.GetUID(), types.UID(fmt.Sprintf("uid-%s-%d", resource.Resource, r.store.writes[resource]))))
	if object.GetCreationTimestamp().Time.IsZero() {
		object.SetCreationTimestamp(metav1.Now().Rfc3339Copy())
	}
	return r.store.add(resource, object)
}

// Update takes the UID for a precondition, so that another one is a conflict. In a patch it is invalid.
func (r rules) Update(resource schema.GroupVersionResource, o runtime.Object, namespace string, _ ...metav1.UpdateOptions) error {
	object := asObject(o)
	if _, err := r.matching(resource, namespace, object.GetName(), object.GetUID(), ""); err != nil {
		return err
	}
	return r.Patch(resource, o, namespace)
}

// Patch stores the patched object.
func (r rules) Patch(resource schema.GroupVersionResource, o runtime.Object, namespace string, _ ...metav1.PatchOptions) error {
	object := asObject(o)
	old, err := r.matching(resource, namespace, object.GetName(), "", object.GetResourceVersion())
	if err != nil {
		return err
	}
	object.SetNamespace(namespace)
	object.SetUID(cmp.Or(object.GetUID(), old.GetUID()))
	object.SetResourceVersion(old.GetResourceVersion())
	object.SetCreationTimestamp(old.GetCreationTimestamp())
	object.SetDeletionTimestamp(old.GetDeletionTimestamp())

	path := field.NewPath("metadata")
	invalid := validation.ValidateImmutableField(object.GetUID(), old.GetUID(), path.Child("uid"))
	if old.GetDeletionTimestamp() != nil {
		invalid = append(invalid, validation.ValidateNoNewFinalizers(object.GetFinalizers(), old.GetFinalizers(), path.Child("finalizers"))...)
	}
	if len(invalid) > 0 {
		return apierrors.NewInvalid(schema.GroupKind{Group: resource.Group, Kind: resource.Resource}, object.GetName(), invalid)
	}
	// A write that changes nothing keeps the version, and wakes no watch.
	if equality.Semantic.DeepEqual(object, old) {
		return nil
	}
	return r.store.replace(resource, object)
}

// Apply fails, because the tracker's own would bypass the rules.
func (rules) Apply(resource schema.GroupVersionResource, _ runtime.Object, _ string, _ ...metav1.PatchOptions) error {
	return apierrors.NewMethodNotSupported(resource.GroupResource(), "apply")
}

// Delete removes an object, or marks it as terminating if it has finalizers.
func (r rules) Delete(resource schema.GroupVersionResource, namespace, name string, options ...metav1.DeleteOptions) error {
	want := ptr.Deref(options[0].Preconditions, metav1.Preconditions{})
	object, err := r.matching(resource, namespace, name, ptr.Deref(want.UID, ""), ptr.Deref(want.ResourceVersion, ""))
	if err != nil {
		return err
	}
	if object.GetDeletionTimestamp() != nil && len(object.GetFinalizers()) > 0 {
		return nil
	}
	object.SetDeletionTimestamp(new(metav1.Now()))
	return r.store.replace(resource, object)
}

// matching returns the stored object if it has the UID and the version. An empty value matches all.
func (r rules) matching(resource schema.GroupVersionResource, namespace, name string, uid types.UID, version string) (Object, error) {
	object, err := r.store.Get(resource, namespace, name)
	switch {
	case err != nil:
		return nil, err
	case uid != "" && uid != object.GetUID():
		return nil, apierrors.NewConflict(resource.GroupResource(), name, errors.New("the object has another UID"))
	case version != "" && version != object.GetResourceVersion():
		return nil, apierrors.NewConflict(resource.GroupResource(), name, errors.New("the object has been modified"))
	}
	return object, nil
}

// List sorts by namespace and name. Of a field selector it obeys only the name; the clientset applies label selectors.
func (r rules) List(
	resource schema.GroupVersionResource, kind schema.GroupVersionKind, namespace string, options ...metav1.ListOptions,
) (runtime.Object, error) {
	selector, err := fields.ParseSelector(options[0].FieldSelector)
	if err != nil {
		return nil, err
	}
	list, err := r.ObjectTracker.List(resource, kind, namespace)
	if err != nil {
		return nil, err
	}
	items, err := meta.ExtractList(list)
	if err != nil {
		return nil, err
	}
	if name, selected := selector.RequiresExactMatch(metav1.ObjectNameField); selected {
		items = slices.DeleteFunc(items, func(item runtime.Object) bool { return asObject(item).GetName() != name })
	}
	slices.SortFunc(items, func(x, y runtime.Object) int {
		a, b := asObject(x), asObject(y)
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return list, meta.SetList(list, items)
}
