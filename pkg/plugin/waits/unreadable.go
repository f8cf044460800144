package waits

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// This file turns the errors of API requests into messages for the user.

// Unreadable explains why a request has failed. If the request was forbidden, the result names the
// missing permission, for which verb is a phrase such as "list pods". Otherwise it is the error's
// text.
func Unreadable(verb string, err error) string {
	if apierrors.IsForbidden(err) {
		return "insufficient permissions to " + verb + ": ask for the ClusterRole of explain-rights.yaml"
	}
	return err.Error()
}

// Unknowns returns a sentence for each failed request that is joined in err. All forbidden lists
// share one sentence, which comes last.
func Unknowns(err error) []string {
	var sentences, forbiddenResources []string
	var forbiddenErr error
	for _, leaf := range Leaves(err) {
		if listErr, ok := errors.AsType[*locate.ListError](leaf); ok && apierrors.IsForbidden(leaf) {
			forbiddenResources = append(forbiddenResources, listErr.Resource)
			forbiddenErr = leaf
		} else {
			sentences = append(sentences, leaf.Error())
		}
	}

	if forbiddenErr != nil {
		resources := strings.Join(slices.Compact(forbiddenResources), ", ")
		sentences = append(sentences, Unreadable(fmt.Sprintf("list all %s", resources), forbiddenErr))
	}
	return sentences
}

// Leaves undoes errors.Join, at any depth: it returns the individual errors, or nil if err is nil.
func Leaves(err error) []error {
	if err == nil {
		return nil
	}
	joined, isJoined := err.(interface{ Unwrap() []error })
	if !isJoined {
		return []error{err}
	}

	var leaves []error
	for _, part := range joined.Unwrap() {
		leaves = append(leaves, Leaves(part)...)
	}
	return leaves
}
