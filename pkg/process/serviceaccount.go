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

// Pod identifies the pod that a service account token is bound to. Both fields are empty if the
// token isn't bound to a pod.
type Pod struct {
	Name string
	UID  string
}

// ReadServiceAccount returns the namespace of the service account in dir, and the pod that its
// token is bound to. A value that can't be read is empty, for example outside a cluster. The token
// isn't verified, because it is used only to identify this process.
func ReadServiceAccount(dir string) (namespace string, pod Pod) {
	if text, err := os.ReadFile(filepath.Join(dir, "namespace")); err == nil { //nolint:gosec // The program chooses dir.
		namespace = strings.TrimSpace(string(text))
	}
	if token, err := os.ReadFile(filepath.Join(dir, "token")); err == nil { //nolint:gosec // The program chooses dir.
		pod = tokenPod(string(token))
	}
	return namespace, pod
}

// tokenPod returns the pod that a service account token is bound to.
func tokenPod(token string) Pod {
	// The token is a JWT, which consists of a header, a payload and a signature.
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
