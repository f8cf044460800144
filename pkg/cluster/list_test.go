package cluster

import (
	"cmp"
	"context"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestItems(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ stopAt, failAt, want string }{
		"each page is used before the next is read": {want: "list a list b list c"},
		"the caller leaves its loop":                {stopAt: "b", want: "list a list b"},
		"an error ends the sequence":                {failAt: "b", want: "list a list expired"},
	} {
		var steps []string
		list := func(_ context.Context, options metav1.ListOptions) (*corev1.NodeList, error) {
			steps = append(steps, "list")
			node := cmp.Or(options.Continue, "a")
			if node == tc.failAt {
				return nil, apierrors.NewResourceExpired("expired")
			}
			return &corev1.NodeList{
				Continue: map[string]string{"a": "b", "b": "c"}[node],
				Items:    []corev1.Node{{Name: node}},
			}, nil
		}
		for node, err := range Items[corev1.Node](t.Context(), list) {
			if err != nil {
				steps = append(steps, err.Error())
				continue
			}
			steps = append(steps, node.Name)
			if node.Name == tc.stopAt {
				break
			}
		}
		if got := strings.Join(steps, " "); got != tc.want {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}
