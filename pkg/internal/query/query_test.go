package query

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

func TestCommandsOnlyRead(t *testing.T) {
	t.Parallel()
	var seen []string
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { seen = append(seen, r.Method) }))
	defer server.Close()
	client := &http.Client{Transport: readOnly{http.DefaultTransport}}
	for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
		request, err := http.NewRequestWithContext(t.Context(), method, server.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		response, err := client.Do(request)
		if err == nil {
			err = response.Body.Close()
		}
		if (err == nil) != (method == http.MethodGet) {
			t.Errorf("%s: %v", method, err)
		}
	}
	if !slices.Equal(seen, []string{http.MethodGet}) {
		t.Errorf("requests %q came through", seen)
	}
}

func TestCapabilitiesWithoutANameInTheSpecification(t *testing.T) {
	t.Parallel()
	id, err := IdentityOf("d", []string{"VOLUME_CONDITION"})
	id.Controller[42] = struct{}{}
	want := []string{"CONTROLLER_SERVICE", "VOLUME_CONDITION", "unknown controller capability 42"}
	if got := CapabilityNames(id); err != nil || !id.Controller.Has(11) || !slices.Equal(got, want) {
		t.Errorf("%q, %v", got, err)
	}
}
