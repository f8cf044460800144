package apierr

import (
	"errors"
	"net/http"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// ErrNoPodNamespace means that the API server refused a request because it lacks the namespace of the
// sidecar's pod. That is normal with a hosted control plane, where the pod runs in another cluster.
var ErrNoPodNamespace = errors.New("the cluster lacks the pod's namespace")

// Answered reports whether err is an HTTP response, with any status. Without a response, it is
// unknown whether a write has taken effect.
func Answered(err error) bool {
	_, answered := statusCode(err)
	return answered
}

// Refused reports whether the request had no effect, and would be refused again until somebody changes
// permissions, a quota, admission rules or the request, or creates a missing object or namespace.
// Callers give up after a refusal, and some then go on without a safeguard. So the errors that may go
// away by themselves don't count:
//
//   - 401: the client reads the token again after the kubelet has rotated it.
//   - 409: another write came first. The next attempt starts from the result of that write.
//   - 408, 429 and 5xx: the API server is busy or broken.
func Refused(err error) bool {
	switch code, _ := statusCode(err); code {
	case http.StatusUnauthorized, http.StatusRequestTimeout, http.StatusConflict, http.StatusTooManyRequests:
		return false
	default:
		return code >= http.StatusBadRequest && code < http.StatusInternalServerError
	}
}

// Denied reports whether the API server rejects the credentials (401) or forbids the request (403).
// If the denial lasts, an administrator must be told. Denied doesn't say whether to try again.
func Denied(err error) bool {
	code, _ := statusCode(err)
	return code == http.StatusUnauthorized || code == http.StatusForbidden
}

// ServerFailed reports whether err is a 5xx. That can also come from a proxy, or from a webhook that is down.
func ServerFailed(err error) bool {
	code, _ := statusCode(err)
	return code >= http.StatusInternalServerError
}

// Busy reports whether the API server works, but has too many requests (429). A watch cache that has
// lost etcd sends a 429 too, and only the message shows that.
func Busy(err error) bool {
	return apierrors.IsTooManyRequests(err) && !strings.Contains(err.Error(), "storage is (re)initializing")
}

// Expired reports whether the API server no longer has the resource version of a list or watch (410).
func Expired(err error) bool { return apierrors.IsResourceExpired(err) || apierrors.IsGone(err) }

// OverQuota reports whether a ResourceQuota forbids the request. Only the message of the 403 shows that.
func OverQuota(err error) bool {
	return apierrors.IsForbidden(err) && strings.Contains(err.Error(), "exceeded quota")
}

func statusCode(err error) (_ int32, answered bool) {
	var answer apierrors.APIStatus
	if !errors.As(err, &answer) {
		return 0, false
	}
	return answer.Status().Code, true
}

// NotServed reports whether the error of a GET means that the API server lacks the whole resource,
// not just the object. The server responds in plain text for an unknown group, and with a Status
// that names no object for an unknown resource.
func NotServed(err error) bool {
	status, ok := errors.AsType[*apierrors.StatusError](err)
	if !ok || !apierrors.IsNotFound(err) {
		return false
	}
	details := status.Status().Details
	return details == nil || details.Name == "" || apierrors.IsUnexpectedServerError(err)
}
