package cluster

import (
	"encoding/base64"
	"encoding/json"
	"os"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
)

// isSystemAccount reports whether cfg authenticates as a service account in kube-system, whose
// Lease requests API Priority and Fairness treats specially. It returns false if the credentials
// don't name their user.
func isSystemAccount(cfg *rest.Config) bool {
	user := cfg.Impersonate.UserName
	if user == "" {
		token := cfg.BearerToken
		if text, err := os.ReadFile(cfg.BearerTokenFile); err == nil {
			token = string(text)
		}
		user = subjectOf(token)
	}
	return strings.HasPrefix(user, "system:serviceaccount:"+metav1.NamespaceSystem+":")
}

// subjectOf returns the user that a JSON Web Token names, without verifying it, or "" for other tokens.
func subjectOf(token string) string {
	_, signed, _ := strings.Cut(token, ".")
	encoded, _, _ := strings.Cut(signed, ".")
	var claims struct {
		Subject string `json:"sub"`
	}
	if payload, err := base64.RawURLEncoding.DecodeString(encoded); err != nil || json.Unmarshal(payload, &claims) != nil {
		return ""
	}
	return claims.Subject
}
