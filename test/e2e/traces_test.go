package e2e

import (
	"context"
	"maps"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/collector"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// spanPaths returns the names of the spans, each preceded by those of its parents, sorted.
func spanPaths(spans []collector.Span) []string {
	byID := map[string]collector.Span{}
	for _, span := range spans {
		byID[span.ID] = span
	}
	var lines []string
	for _, span := range spans {
		line := span.Name
		for parent, ok := byID[span.Parent]; ok; parent, ok = byID[parent.Parent] {
			line = parent.Name + " > " + line
		}
		lines = append(lines, line)
	}
	slices.Sort(lines)
	return lines
}

// spansNamed returns the spans with that name, in the order in which they ended.
func spansNamed(spans []collector.Span, name string) []collector.Span {
	return slices.DeleteFunc(slices.Clone(spans), func(span collector.Span) bool { return span.Name != name })
}

// The trace ID of a claim is its UID. The trace has all spans for the claim from the first attempt to the deletion of its volume, also
// after a restart. The driver gets the span of each call as traceparent.
func TestClaimHasOneTrace(t *testing.T) {
	t.Parallel()
	const secretText = "secret-do-not-send"
	w := newWorld(t)
	secret := fixture.Secret(w.Namespace, "key", map[string]string{"password": secretText})
	cluster.Create(t, w.Client.CoreV1().Secrets(w.Namespace).Create, secret)
	class := w.Class(t, fixture.Class("traced").Parameter(wellknown.ParamSecretName, "key").Parameter(wellknown.ParamSecretNamespace, "${pvc.namespace}"))
	c := collector.Serve(t)
	w.Driver.Add(memdriver.Rule{Method: "CreateVolume", Times: 1, Code: 13, Message: "no login with " + secretText})
	options := w.Options("--otlp-endpoint=http://" + c.Address())
	options.Env = []string{"OTEL_RESOURCE_ATTRIBUTES=deployment.environment.name=test"}

	process := sidecar.Start(t, options)
	claim := w.Claim(t, fixture.Claim("data").Class(class))
	_, pv := w.Bound(t, "data")
	stopCleanly(t, process)
	sidecar.Start(t, options)
	w.DeleteClaim(t, "data")
	w.Empty(t)
	ctx, cancel := context.WithTimeout(t.Context(), shortTimeout)
	defer cancel()
	spans, err := c.WaitFor(ctx, func(spans []collector.Span) bool { return len(spansNamed(spans, "delete")) > 0 })
	if err != nil {
		t.Fatal(err)
	}

	want := []string{
		"delete",
		"delete > DELETE persistentvolumes",
		"delete > GET persistentvolumeclaims",
		"delete > GET persistentvolumes",
		"delete > GET secrets",
		"delete > GET storageclasses",
		"delete > PATCH persistentvolumes",
		"delete > csi.v1.Controller/DeleteVolume",
		"provision",
		"provision",
		"provision > GET secrets",
		"provision > GET secrets",
		"provision > POST persistentvolumes",
		"provision > csi.v1.Controller/CreateVolume",
		"provision > csi.v1.Controller/CreateVolume",
		"provision > plan",
		"provision > plan",
	}
	got := spanPaths(spans)
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("spans (-want +got):\n%s", diff)
	}
	trace := strings.ReplaceAll(string(claim.UID), "-", "")
	version := sidecar.Version(t)
	for _, span := range spans {
		if span.Trace != trace {
			t.Errorf("span %v is not in trace %s", span, trace)
		}
		for _, text := range append(slices.Collect(maps.Values(span.Attributes)), span.Message) {
			if strings.Contains(text, secretText) {
				t.Errorf("span %v shows a secret", span)
			}
		}
		if span.Resource["deployment.environment.name"] != "test" || span.Resource["service.name"] != "csi-provisioner" || span.Resource["service.version"] != version {
			t.Errorf("resource %v", span.Resource)
		}
	}
	attributes := map[string]string{
		"csi.driver": w.Driver.Name(), "csi.outcome": "Done", "k8s.namespace.name": w.Namespace, "k8s.persistentvolumeclaim.name": "data",
		"k8s.persistentvolumeclaim.uid": string(claim.UID), "k8s.persistentvolume.name": pv.Name, "k8s.storageclass.name": class,
	}
	attempts := spansNamed(spans, "provision")
	for _, span := range []collector.Span{attempts[1], spansNamed(spans, "delete")[0]} {
		if diff := cmp.Diff(attributes, span.Attributes); diff != "" || span.Failed {
			t.Errorf("span %v, attributes (-want +got):\n%s", span, diff)
		}
	}
	if first := attempts[0]; !first.Failed || first.Attributes["csi.outcome"] != "Failed" || !strings.Contains(first.Message, "no login with ***stripped***") {
		t.Errorf("first attempt %v, want the driver's error", first)
	}
	for _, method := range []string{"CreateVolume", "DeleteVolume"} {
		var got []string
		for _, call := range w.Driver.Calls(method) {
			got = append(got, call.Metadata.Get("traceparent")...)
		}
		var want []string
		for _, span := range spansNamed(spans, "csi.v1.Controller/"+method) {
			want = append(want, "00-"+trace+"-"+span.ID+"-01")
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("traceparent of %s (-want +got):\n%s", method, diff)
		}
	}
	for _, call := range w.Driver.Calls("Probe", "GetPluginInfo") {
		if got := call.Metadata.Get("traceparent"); len(got) > 0 {
			t.Errorf("%v came with traceparent %v", call, got)
		}
	}
}

// A collector that accepts connections and never responds delays only the stop, by two seconds.
func TestUnresponsiveCollectorDelaysNothing(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	w := newWorld(t)
	process := sidecar.Start(t, w.Options("--otlp-endpoint="+listener.Addr().String()))
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	w.Bound(t, "data")
	w.DeleteClaim(t, "data")
	w.Empty(t)
	stopCleanly(t, process)
	process.Says(t, "The last spans were dropped", shortTimeout)
}

func TestNoTracesWithoutTheFlag(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	c := collector.Serve(t)
	options := w.Options()
	options.Env = []string{"OTEL_EXPORTER_OTLP_ENDPOINT=http://" + c.Address(), "OTEL_TRACES_SAMPLER=nonsense"}
	process := sidecar.Start(t, options)
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	w.Bound(t, "data")
	stopCleanly(t, process)
	if spans := c.Spans(); len(spans) > 0 {
		t.Errorf("spans %v", spans)
	}
	for _, call := range w.Driver.Calls() {
		if got := call.Metadata.Get("traceparent"); len(got) > 0 {
			t.Errorf("%v came with traceparent %v", call, got)
		}
	}
}
