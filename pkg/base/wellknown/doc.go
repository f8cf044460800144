// Package wellknown defines the strings that are part of the sidecar's API: annotations,
// finalizers, labels, StorageClass parameters, event reasons and fixed names. It contains only constants.
//
// hack/refdoc generates docs/reference/annotations.md from the comments of these constants. A
// constant without a comment shares the comment of the one before it.
package wellknown
