package check

// This file covers the provisioner Secrets that StorageClasses refer to: which permissions the
// sidecar needs to read them, whether they exist, and whether they outlast the PVCs.

import (
	"context"
	"regexp"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/secret"
)

// templateToken matches a token such as ${pvc.namespace} in the name or namespace of a Secret.
var templateToken = regexp.MustCompile(`\$\{[^}]*\}`)

// tokenPlaceholder stands in for a token, whose value differs for each PVC.
const tokenPlaceholder = "depends-on-claim"

// withPlaceholders returns a copy of a class's parameters with tokenPlaceholder in place of each
// token, so that the Secret references can be resolved without a PVC.
func withPlaceholders(parameters map[string]string) map[string]string {
	replaced := map[string]string{}
	for key, value := range parameters {
		replaced[key] = templateToken.ReplaceAllString(value, tokenPlaceholder)
	}
	return replaced
}

// secretRoles returns one role for each distinct provisioner Secret of the driver's classes.
func secretRoles(driver string, classes []storagev1.StorageClass) []requiredRole {
	var roles []requiredRole
	seen := sets.New[types.NamespacedName]()
	for _, class := range classesOf(driver, classes) {
		role, hasSecret := secretRole(&class)
		key := types.NamespacedName{Namespace: role.namespace, Name: role.objectName}
		if hasSecret && !seen.Has(key) {
			seen.Insert(key)
			roles = append(roles, role)
		}
	}
	return roles
}

// secretRole returns the narrowest role that can read the provisioner Secret of a class. The role's
// objectName or namespace is empty if that part of the reference depends on the PVC.
func secretRole(class *storagev1.StorageClass) (role requiredRole, hasSecret bool) {
	ref, err := secret.Resolve(secret.Provisioner, withPlaceholders(class.Parameters), secret.Names{})
	if err != nil || ref == nil {
		// An invalid reference counts as none, because no permission would make the class work.
		return requiredRole{}, false
	}

	role = requiredRole{
		file:       "rbac-secrets.yaml",
		kind:       kindClusterRole,
		namespace:  ref.Namespace,
		objectName: ref.Name,
		ifDenied:   consequence{impactPartial, "PVCs of StorageClass " + class.Name + " fail"},
	}
	if strings.Contains(ref.Name, tokenPlaceholder) {
		role.objectName = ""
	}
	if strings.Contains(ref.Namespace, tokenPlaceholder) {
		// Only the cluster-wide permission can be reviewed, and the sidecar may do without it.
		role.namespace = ""
		role.ifDenied = consequence{
			impact: impactUndecided,
			text:   role.ifDenied.text + ", unless a RoleBinding grants it in the namespace of their Secret",
		}
	}
	return role, true
}

// checkSecretsOfTenants warns of each class whose provisioner Secret is deleted with the namespace of a PVC,
// and so often before DeleteVolume needs it.
func (r *Report) checkSecretsOfTenants(settings Settings, facts ClusterFacts) {
	for _, class := range classesOf(settings.Driver, facts.Classes) {
		isRetained := ptr.Deref(class.ReclaimPolicy, "") == corev1.PersistentVolumeReclaimRetain
		if !isRetained && hasSecretBesideClaim(class.Parameters) {
			r.Add(Warning, checkTypeClasses,
				"StorageClass %s has its provisioner Secret in the namespace of each PVC, so if that namespace is deleted, "+
					"DeleteVolume is called without the Secret: for new PVCs, use a class whose Secrets are in the "+
					"driver's namespace, with ${pvc.namespace} as their name",
				class.Name)
		}
	}
}

// hasSecretBesideClaim reports whether the provisioner Secret of a class is in the namespace of the PVC.
func hasSecretBesideClaim(parameters map[string]string) bool {
	const token, namespace = "${pvc.namespace}", "namespace-of-claim"
	filledIn := map[string]string{}
	for key, value := range parameters {
		filledIn[key] = strings.ReplaceAll(value, token, namespace)
	}
	ref, err := secret.Resolve(secret.Provisioner, withPlaceholders(filledIn), secret.Names{})
	return err == nil && ref != nil && ref.Namespace == namespace
}

// readSecretProblems returns a problem for each class whose provisioner Secret is missing or may be
// missing, by the name of the class. It reads only the metadata of Secrets, with the permissions of
// the sidecar's service account.
func readSecretProblems(
	ctx context.Context, account metadata.Interface, classes []storagev1.StorageClass, impersonationDenied bool,
) map[string]classProblem {
	secrets := account.Resource(corev1.SchemeGroupVersion.WithResource("secrets"))
	problems := map[string]classProblem{}
	var mu sync.Mutex
	// Each class is visited even after ctx has ended, so that its Secret doesn't seem to exist.
	workqueue.ParallelizeUntil(context.WithoutCancel(ctx), maxParallelRequests, len(classes), func(i int) {
		class := &classes[i]
		role, hasSecret := secretRole(class)
		dependsOnClaim := role.namespace == "" || role.objectName == ""
		if !hasSecret || dependsOnClaim {
			return
		}

		err := errImpersonationDenied
		if !impersonationDenied {
			_, err = secrets.Namespace(role.namespace).Get(ctx, role.objectName, metav1.GetOptions{})
		}

		mu.Lock()
		defer mu.Unlock()
		name := "Secret " + role.namespace + "/" + role.objectName
		switch {
		case apierrors.IsNotFound(err):
			problems[class.Name] = classProblem{checkType: checkTypeClasses, text: name + " does not exist"}
		case apierrors.IsForbidden(err):
			// checkRights reports the missing permission.
		case err != nil:
			problems[class.Name] = classProblem{
				checkType:   checkTypeClasses,
				text:        name + " cannot be read: " + err.Error(),
				unconfirmed: true,
			}
		}
	})
	return problems
}
