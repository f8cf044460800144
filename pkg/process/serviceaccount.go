package process

import (
	"encoding/base64"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
)

// ServiceAccountDir is the directory of the service account's namespace and token in a pod.
const ServiceAccountDir = "/var/run/secrets/kubernetes.io/serviceaccount"

// Pod identifies the pod that a service account token is bound to. Both fields are empty if it is bound to none.
type Pod struct{ Name, UID string }

// ReadServiceAccount reads from dir the namespace of the service account and the pod that its token is bound to. Values that
// cannot be read are empty, as outside a cluster. The token is not verified, since it only identifies this process.
func ReadServiceAccount(dir string) (namespace string, pod Pod) {
	if text, err := os.ReadFile(filepath.Join(dir, "namespace")); err == nil { //nolint:gosec // a fixed path
		namespace = strings.TrimSpace(string(text))
	}
	if token, err := os.ReadFile(filepath.Join(dir, "token")); err == nil { //nolint:gosec // a fixed path
		pod = tokenPod(string(token))
	}
	return namespace, pod
}

// tokenPod returns the pod that a service account token is bound to.
func tokenPod(token string) Pod {
	parts := strings.Split(strings.TrimSpace(token), ".")
	if len(parts) != 3 {
		return Pod{}
	}
	payload, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(parts[1], "="))
	if err != nil {
		return Pod{}
	}
	var claims struct {
		Kubernetes struct {
			Pod struct {
				Name string `json:"name"`
				UID  string `json:"uid"`
			} `json:"pod"`
		} `json:"kubernetes.io"`
	}
	if json.Unmarshal(payload, &claims) != nil {
		return Pod{}
	}
	return Pod(claims.Kubernetes.Pod)
}
