package cluster

import (
	"context"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Create calls create, the Create method of a typed client, and returns the created object. An error ends the test.
func Create[T any](tb testing.TB, create func(context.Context, *T, metav1.CreateOptions) (*T, error), object *T) *T {
	tb.Helper()
	created, err := create(tb.Context(), object, metav1.CreateOptions{})
	if err != nil {
		tb.Fatal(err)
	}
	return created
}
