package cluster

import (
	"context"
	"fmt"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

// This file reads a VolumeAttributesClass in whichever version the API server serves.

// GetAttributesClass reads the class from storage.k8s.io/v1, or else from the v1beta1 API of Kubernetes 1.31 to
// 1.33. It tries v1 each time, so that an upgrade of the cluster takes effect without a restart.
func GetAttributesClass(ctx context.Context, client kubernetes.Interface, name string) (*storagev1.VolumeAttributesClass, error) {
	class, err := client.StorageV1().VolumeAttributesClasses().Get(ctx, name, metav1.GetOptions{})
	switch {
	case err == nil:
		return class, nil
	case !apierr.NotServed(err):
		return nil, err
	}

	// The API server doesn't serve the resource in v1.
	beta, err := client.StorageV1beta1().VolumeAttributesClasses().Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierr.NotServed(err):
		return nil, fmt.Errorf("the API server does not serve VolumeAttributesClass: upgrade to Kubernetes 1.34, "+
			"enable storage.k8s.io/v1beta1, or recreate the PVC without volumeAttributesClassName: %w", err)
	case err != nil:
		return nil, err
	}
	return &storagev1.VolumeAttributesClass{
		ObjectMeta: beta.ObjectMeta,
		DriverName: beta.DriverName,
		Parameters: beta.Parameters,
	}, nil
}
