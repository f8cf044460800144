package locate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	csitranslation "k8s.io/csi-translation-lib"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// noDriver stands for the driver of an object that is missing or names none, such as a claim without a StorageClass.
const noDriver = "<none>"

// DriverOfVolume returns the driver of a PersistentVolume, or a name that no driver has.
func DriverOfVolume(ctx context.Context, client kubernetes.Interface, name string) (string, error) {
	pv, err := client.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return noDriver, nil
	case err != nil:
		return "", fmt.Errorf("read PersistentVolume %s: %w", name, err)
	case pv.Spec.CSI != nil:
		return pv.Spec.CSI.Driver, nil
	}
	return driverOfProvisioner(pv.Annotations[wellknown.AnnProvisionedBy]), nil
}

// DriverOfClaim returns the driver of a claim, or a name that no driver has.
func DriverOfClaim(ctx context.Context, client kubernetes.Interface, namespace, name string) (string, error) {
	claim, err := client.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return noDriver, nil
	case err != nil:
		return "", fmt.Errorf("read claim %s/%s: %w", namespace, name, err)
	}
	classes, err := readProvisioners(ctx, client)
	return classes.driverOf(claim), err
}

// Claim names a claim and its driver.
type Claim struct {
	Namespace, Name, Driver string
	created                 time.Time
}

// UnboundClaims returns the claims of a driver that are not bound, the oldest first. An empty driver means all drivers.
// Unlike the caches of a sidecar, it knows the driver of claims that wait for a node.
func UnboundClaims(ctx context.Context, client kubernetes.Interface, driver string) ([]Claim, error) {
	classes, err := readProvisioners(ctx, client)
	if err != nil {
		return nil, err
	}
	var claims []Claim
	list := client.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll).List
	for claim, err := range cluster.Items[corev1.PersistentVolumeClaim](ctx, list) {
		if err != nil {
			return nil, fmt.Errorf("list claims: %w", err)
		}
		if claim.Status.Phase == corev1.ClaimBound {
			continue
		}
		if name := classes.driverOf(claim); driver == "" || driver == name {
			claims = append(claims, Claim{claim.Namespace, claim.Name, name, claim.CreationTimestamp.Time})
		}
	}
	slices.SortStableFunc(claims, func(a, b Claim) int { return a.created.Compare(b.created) })
	return claims, nil
}

// provisioners are those of the StorageClasses, by the name of the class.
type provisioners map[string]string

func readProvisioners(ctx context.Context, client kubernetes.Interface) (provisioners, error) {
	all := provisioners{}
	for class, err := range cluster.Items[storagev1.StorageClass](ctx, client.StorageV1().StorageClasses().List) {
		if err != nil {
			return nil, fmt.Errorf("list StorageClasses: %w", err)
		}
		all[class.Name] = class.Provisioner
	}
	return all, nil
}

// driverOf returns the driver of a claim. Until a node is selected, only its class may name one.
func (p provisioners) driverOf(claim *corev1.PersistentVolumeClaim) string {
	return driverOfProvisioner(cmp.Or(volume.Provisioner(claim), p[volume.ClassName(claim)]))
}

func driverOfProvisioner(provisioner string) string {
	if name, err := csitranslation.New().GetCSINameFromInTreeName(provisioner); err == nil {
		return name
	}
	return cmp.Or(provisioner, noDriver)
}
