package cluster

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"testing"

	"k8s.io/client-go/rest"
)

func TestSharesElectionPriority(t *testing.T) {
	t.Parallel()
	const system, other = "system:serviceaccount:kube-system:csi", "system:serviceaccount:kube-system-2:csi"
	token := func(user string) string {
		return "e30." + base64.RawURLEncoding.EncodeToString([]byte(`{"sub":"`+user+`"}`)) + ".signature"
	}
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(token(system)+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, tc := range map[string]struct {
		config rest.Config
		want   bool
	}{
		"a token":            {rest.Config{BearerToken: token(system)}, true},
		"a token file":       {rest.Config{BearerTokenFile: file}, true},
		"impersonated":       {rest.Config{Impersonate: rest.ImpersonationConfig{UserName: system}}, true},
		"as another account": {rest.Config{BearerTokenFile: file, Impersonate: rest.ImpersonationConfig{UserName: other}}, false},
		"another namespace":  {rest.Config{BearerToken: token(other)}, false},
		"an opaque token":    {rest.Config{BearerToken: "a.!"}, false},
		"no token":           {rest.Config{}, false},
	} {
		if clients, err := NewClients(&tc.config, ClientConfig{}); err != nil || clients.SharesElectionPriority != tc.want {
			t.Errorf("%s: want %t, error %v", name, tc.want, err)
		}
	}
}
