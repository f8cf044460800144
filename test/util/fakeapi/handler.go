package fakeapi

import (
	"errors"
	"io"
	"net/http"
)

// Handler serves the store to a client that needs a socket, such as the plugin. Its caches never lag,
// and access reviews allow everything. If authorize isn't nil, it can refuse a request with an error.
func (t Transport) Handler(authorize func(http.Header, *Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, raw *http.Request) {
		request, err := Parse(raw)
		if raw.URL.Path == "/version" || request.Resource.Resource == "subjectaccessreviews" {
			// Each of the two clients ignores the field that is meant for the other.
			w.Header().Set("Content-Type", "application/json")
			_, _ = io.WriteString(w, `{"gitVersion":"v1.34.0","status":{"allowed":true}}`)
			return
		}
		if err == nil && authorize != nil {
			err = authorize(raw.Header, request)
		}

		var response *http.Response
		if err != nil {
			response = request.Refuse(err)
		} else {
			response = t.Serve(raw.Context(), request, UpToDate{})
		}
		defer response.Body.Close()

		w.Header().Set("Content-Type", response.Header.Get("Content-Type"))
		w.WriteHeader(response.StatusCode)
		_, _ = io.Copy(flushing{w}, response.Body) // A watch ends with an error.
	})
}

// flushing sends each event of a watch at once.
type flushing struct{ http.ResponseWriter }

func (f flushing) Write(data []byte) (int, error) {
	n, err := f.ResponseWriter.Write(data)
	return n, errors.Join(err, http.NewResponseController(f.ResponseWriter).Flush())
}
