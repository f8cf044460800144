package locate

import (
	"context"
	"maps"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/kubernetes"
)

// Classes are the StorageClasses by name.
type Classes map[string]*storagev1.StorageClass

// ReadClasses lists the StorageClasses. With an error, it returns those that were read before it.
func ReadClasses(ctx context.Context, client kubernetes.Interface) (Classes, error) {
	classes := Classes{}
	add := func(class *storagev1.StorageClass) { classes[class.Name] = class }
	err := Each(ctx, Query{Resource: "storageclasses"}, client.StorageV1().StorageClasses().List, add)
	return classes, err
}

// IsDefault reports whether the class is marked as the default one.
func IsDefault(class *storagev1.StorageClass) bool {
	return class.Annotations["storageclass.kubernetes.io/is-default-class"] == "true" ||
		class.Annotations["storageclass.beta.kubernetes.io/is-default-class"] == "true"
}

// Default returns the name of the class that Kubernetes gives to a new claim without one, or "" if
// there is no default class. Of several default classes, Kubernetes takes the newest.
func (c Classes) Default() string {
	newest := ""
	for _, name := range slices.Sorted(maps.Keys(c)) {
		if !IsDefault(c[name]) {
			continue
		}
		if newest == "" || c[newest].CreationTimestamp.Before(&c[name].CreationTimestamp) {
			newest = name
		}
	}
	return newest
}
