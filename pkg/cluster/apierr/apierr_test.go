package apierr

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

func TestResponses(t *testing.T) {
	t.Parallel()
	for code, want := range map[int]struct{ refused, denied bool }{
		http.StatusBadRequest:            {refused: true},
		http.StatusUnauthorized:          {denied: true},
		http.StatusForbidden:             {refused: true, denied: true},
		http.StatusNotFound:              {refused: true},
		http.StatusMethodNotAllowed:      {refused: true},
		http.StatusRequestTimeout:        {},
		http.StatusConflict:              {},
		http.StatusRequestEntityTooLarge: {refused: true},
		http.StatusUnprocessableEntity:   {refused: true},
		http.StatusTooManyRequests:       {},
		http.StatusInternalServerError:   {},
		http.StatusBadGateway:            {},
		http.StatusServiceUnavailable:    {},
		http.StatusGatewayTimeout:        {},
	} {
		response := apierrors.NewGenericServerResponse(code, http.MethodPut, schema.GroupResource{Resource: "leases"}, "a", "", 0, false)
		err := fmt.Errorf("wrapped: %w", response)
		if !Answered(err) || Refused(err) != want.refused || Denied(err) != want.denied {
			t.Errorf("%d: answered %v, refused %v, denied %v, want %+v", code, Answered(err), Refused(err), Denied(err), want)
		}
		if got := ServerFailed(err); got != (code >= http.StatusInternalServerError) {
			t.Errorf("%d: ServerFailed returns %v", code, got)
		}
		if got := Busy(err); got != (code == http.StatusTooManyRequests) {
			t.Errorf("%d: Busy returns %v", code, got)
		}
	}
}

func TestNoResponse(t *testing.T) {
	t.Parallel()
	for _, err := range []error{nil, context.DeadlineExceeded, errors.New("connection refused")} {
		if Answered(err) || Refused(err) || Denied(err) {
			t.Errorf("%v: answered %v, refused %v, denied %v", err, Answered(err), Refused(err), Denied(err))
		}
	}
}
