package check

// This file reports which RBAC permissions the sidecar lacks, and what goes wrong as a result.

import (
	"cmp"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// Rights is the result of reviewing the permissions of one role in deploy/kubernetes. A role whose
// denied permissions have different consequences has one Rights for each consequence.
type Rights struct {
	// requiredRole is the role. Its ifDenied is the consequence of the permissions in Denied.
	requiredRole
	// Denied describes the permissions that the sidecar lacks, such as "list/watch nodes". It is
	// empty if all permissions of the role are granted, or if Err is set.
	Denied []string
	// Err is set if the permissions could not be reviewed.
	Err error

	// deniedPermissions are the permissions that Denied describes.
	deniedPermissions []permission
}

// checkRights says whose permissions were reviewed, and adds a check for each result of the review.
func (r *Report) checkRights(facts ClusterFacts) {
	const checkType = "Rights"

	if strings.HasPrefix(facts.User, serviceAccountPrefix) {
		r.Add(OK, checkType, "checked the RBAC permissions of %s", facts.User)
	} else if facts.User != "" {
		r.Add(Warning, checkType,
			"checked the RBAC permissions of user %q: to check the sidecar instead, specify its workload, "+
				"run this in its pod, or add --as=system:serviceaccount:NAMESPACE:NAME",
			facts.User)
	}
	if facts.ClassesErr != nil {
		r.addWithImpact(impactUndecided, checkType,
			"the Secrets that StorageClasses refer to are unknown: %v", facts.ClassesErr)
	}

	var lastReviewErr error // All failed reviews share one check.
	for _, rights := range facts.Rights {
		switch {
		case rights.Err != nil:
			lastReviewErr = rights.Err
		case len(rights.Denied) == 0:
			r.Add(OK, checkType, "%s: granted", rights.title())
		default:
			// A role that names no consequence counts as essential.
			ifDenied := cmp.Or(rights.ifDenied, nothingProvisioned)
			r.addWithImpact(ifDenied.impact, checkType, "%s: not allowed to %s. As a result, %s",
				rights.title(), strings.Join(rights.Denied, ", or to "), ifDenied.text)
		}
	}

	if apierrors.IsForbidden(lastReviewErr) {
		r.AddObstacle(Unknown, checkType,
			"%v; ask for the ClusterRole in explain-rights.yaml or for permission to impersonate "+
				"the sidecar's service account, or run check in its container",
			lastReviewErr)
	} else if lastReviewErr != nil {
		r.AddObstacle(Unknown, checkType, "%v", lastReviewErr)
	}
}

// title names the role in a message, as in "ClusterRole of rbac-base.yaml".
func (r requiredRole) title() string {
	if r.namespace == "" {
		return r.kind + " of " + r.file
	}
	return r.kind + " of " + r.file + " in namespace " + r.namespace
}

// describePermissions returns a text such as "list/watch nodes" for each run of adjacent
// permissions on the same resource.
func describePermissions(permissions []permission) []string {
	var texts, verbs []string
	for i, current := range permissions {
		verbs = append(verbs, current.Verb)

		isLastOfResource := i+1 == len(permissions) || permissions[i+1].Resource != current.Resource
		if isLastOfResource {
			texts = append(texts, strings.Join(verbs, "/")+" "+current.Resource)
			verbs = nil
		}
	}
	return texts
}
