package apierr

import (
	"errors"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// ErrNoPodNamespace marks a refusal that is normal in a hosted cluster, where the pod runs in another
// cluster than the one that it serves.
var ErrNoPodNamespace = errors.New("the cluster lacks the pod's namespace")

// Answered reports whether err is a response, with any status. Otherwise a write may or may not have arrived.
func Answered(err error) bool {
	_, answered := code(err)
	return answered
}

// Refused reports whether the request had no effect and would be refused again until somebody changes something: rights,
// a quota, admission, its content or size, a missing object or namespace. Callers give up on it, at times a safeguard,
// so an error that may pass by itself is no refusal:
//
//   - 401: the client reads the token again after the kubelet has rotated it.
//   - 409: another write came first. The next attempt starts from that one.
//   - 408, 429 and 5xx: the API server is busy or broken.
func Refused(err error) bool {
	switch code, _ := code(err); code {
	case http.StatusUnauthorized, http.StatusRequestTimeout, http.StatusConflict, http.StatusTooManyRequests:
		return false
	default:
		return code >= http.StatusBadRequest && code < http.StatusInternalServerError
	}
}

// Denied reports whether the API server does not accept the credentials (401) or forbids the request (403). If that
// lasts, an administrator must be told. It does not say whether to try again.
func Denied(err error) bool {
	code, _ := code(err)
	return code == http.StatusUnauthorized || code == http.StatusForbidden
}

// OverQuota reports whether a ResourceQuota forbids the request. Only the message tells that from other causes of a 403.
func OverQuota(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "exceeded quota")
}

func code(err error) (_ int32, answered bool) {
	var answer apierrors.APIStatus
	if !errors.As(err, &answer) {
		return 0, false
	}
	return answer.Status().Code, true
}

// NotServed reports whether the error of a GET means that the API server lacks the resource, not just the object. It
// answers in plain text for an unknown group, and with a status that names no object for an unknown resource.
func NotServed(err error) bool {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || !apierrors.IsNotFound(err) {
		return false
	}
	details := status.Status().Details
	return details == nil || details.Name == "" || apierrors.IsUnexpectedServerError(err)
}
