package main

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/component-base/metrics/legacyregistry"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// Each request is counted once, whichever of our transports it passes through, and neither its path
// nor the text of its error gets into a label.
func TestRequestsAreCountedWithBoundedLabels(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.Method {
		case http.MethodPut:
			panic(http.ErrAbortHandler)
		case http.MethodDelete:
			w.Header().Set("Retry-After", "0")
			w.WriteHeader(http.StatusTooManyRequests)
		default:
			http.Error(w, r.URL.String(), http.StatusNotFound)
		}
	}))
	defer server.Close()
	c, err := cluster.NewClients(&rest.Config{Host: server.URL}, cluster.ClientConfig{
		Provisioning:         cluster.CentralLimits.Provisioning,
		Capacity:             cluster.CentralLimits.Capacity,
		OperationsConnection: true,
	})
	if err != nil {
		t.Fatal(err)
	}

	// All requests fail, and the metrics show how.
	ctx := t.Context()
	clients := []kubernetes.Interface{c.Core, c.Events, c.Lease, c.Operations, c.Deletion, c.BeforeSave, c.Caches, c.Background, c.Capacity}
	for i, client := range clients {
		name := fmt.Sprint("tenant-", i)
		claims := client.CoreV1().PersistentVolumeClaims(name)
		_, _ = claims.Get(ctx, name, metav1.GetOptions{})
		_, _ = claims.Watch(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + name})
		_, _ = claims.Update(ctx, &corev1.PersistentVolumeClaim{Name: name}, metav1.UpdateOptions{})
	}
	_, _ = c.Snapshot.SnapshotV1().VolumeSnapshots("tenant").Get(ctx, "tenant", metav1.GetOptions{})
	_ = c.Core.CoreV1().RESTClient().Delete().Resource("persistentvolumes").Name("tenant").MaxRetries(2).Do(ctx)

	counts, labels := requestMetrics(t, server.Listener.Addr().String())
	wantCounts := map[string]float64{
		"rest_client_requests_total code=404 method=GET":         float64(2*len(clients) + 1),
		"rest_client_requests_total code=<error> method=PUT":     float64(len(clients)),
		"rest_client_requests_total code=429 method=DELETE":      3,
		"rest_client_request_retries_total code=429 verb=DELETE": 2,
	}
	if diff := cmp.Diff(wantCounts, counts); diff != "" {
		t.Errorf("counters (-want +got):\n%s", diff)
	}
	wantLabels := []string{
		"code=404", "code=429", "code=<error>",
		"method=DELETE", "method=GET", "method=PUT",
		"verb=DELETE", "verb=GET", "verb=PUT",
	}
	if diff := cmp.Diff(wantLabels, labels); diff != "" {
		t.Errorf("labels (-want +got):\n%s", diff)
	}
}

// requestMetrics returns the counters of the requests to host, and the other labels of all metrics
// of those requests.
func requestMetrics(t *testing.T, host string) (counts map[string]float64, labels []string) {
	t.Helper()
	families, err := legacyregistry.DefaultGatherer.Gather()
	if err != nil {
		t.Fatal(err)
	}

	counts = map[string]float64{}
	seen := map[string]bool{}
	for _, family := range families {
		for _, series := range family.GetMetric() {
			var pairs []string
			for _, label := range series.GetLabel() {
				pairs = append(pairs, label.GetName()+"="+label.GetValue())
			}
			if !strings.Contains(series.String(), host) {
				continue
			}
			pairs = slices.DeleteFunc(pairs, func(pair string) bool { return pair == "host="+host })
			for _, pair := range pairs {
				seen[pair] = true
			}
			if counter := series.GetCounter(); counter != nil {
				counts[family.GetName()+" "+strings.Join(pairs, " ")] = counter.GetValue()
			}
		}
	}
	return counts, slices.Sorted(maps.Keys(seen))
}
