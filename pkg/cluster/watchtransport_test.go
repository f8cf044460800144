package cluster

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/iotest"

	utilnet "k8s.io/apimachinery/pkg/util/net"
)

// brokenBody is a transport whose responses fail with err when they are read.
type brokenBody struct{ err error }

func (b brokenBody) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(iotest.ErrReader(b.err))}, nil
}

// A connection may have been silent for longer than shortOutage, so its watches must not resume.
func TestOnlyAClosedConnectionResumesAWatch(t *testing.T) {
	t.Parallel()
	for message, resumes := range map[string]bool{
		"http2: client connection force closed via ClientConn.Close": true,
		"http2: client connection lost":                              false,
		"http2: frame too large":                                     false,
	} {
		request := httptest.NewRequest(http.MethodGet, "/api/v1/persistentvolumes?watch=true", nil)
		response, err := adaptWatches(brokenBody{errors.New(message)}, request)
		if err != nil {
			t.Fatal(err)
		}
		// client-go resumes a watch that ends like a stream, and lists again after other errors.
		_, err = io.ReadAll(response.Body)
		if got := errors.Is(err, io.ErrUnexpectedEOF) || utilnet.IsProbableEOF(err); got != resumes {
			t.Errorf("%q ends the watch with %q; it resumes: %t, want %t", message, err, got, resumes)
		}
	}
}

func TestStoppedWatchIsResumed(t *testing.T) {
	t.Parallel()
	reader, _ := io.Pipe()
	body := &resumableBody{ReadCloser: reader}
	if err := body.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := body.Read(make([]byte, 1)); !utilnet.IsProbableEOF(err) {
		t.Errorf("the error is %v, after which client-go may list again", err)
	}
}
