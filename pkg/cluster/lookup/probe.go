package lookup

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/rest"
)

// Probe lists a PersistentVolume by name, to see whether the API server serves this process. That
// reads a single key, which needn't exist. A get wouldn't do, because its 404 can also come from a
// proxy. Probe shares the rate limit of ClaimantBeforeSave, so it doesn't queue behind failing writes.
func (r *Reader) Probe(ctx context.Context) error {
	core := r.beforeSaveClient().CoreV1()
	selector := fields.OneTermEqualSelector(metav1.ObjectNameField, "csi-provisioner-probe").String()
	client, _ := core.RESTClient().(*rest.RESTClient)
	if client == nil { // A fake clientset has only the typed methods.
		_, err := core.PersistentVolumes().List(ctx, metav1.ListOptions{FieldSelector: selector})
		return err
	}
	// The typed method would hide a 429, because it repeats the request for up to several minutes.
	return client.Get().Resource("persistentvolumes").Param("fieldSelector", selector).MaxRetries(0).Do(ctx).Error()
}
