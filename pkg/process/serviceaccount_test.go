package process

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"testing"
)

func TestReadServiceAccount(t *testing.T) {
	t.Parallel()
	encode := base64.RawURLEncoding.EncodeToString
	bound := encode([]byte(`{"alg":"RS256"}`)) + "." + encode([]byte(`{"sub":"system:serviceaccount:ns:csi","kubernetes.io":{"namespace":"ns","pod":{"name":"csi-7d9f-abcde","uid":"1"},"serviceaccount":{"name":"csi"}}}`)) + ".sig"
	tests := map[string]struct {
		files         map[string]string
		wantNamespace string
		want          Pod
	}{
		"a bound token names its pod":      {map[string]string{"namespace": "ns\n", "token": bound + "\n"}, "ns", Pod{"csi-7d9f-abcde", "1"}},
		"an old token names none":          {map[string]string{"token": "e30." + encode([]byte(`{"sub":"x"}`)) + ".s"}, "", Pod{}},
		"a payload that is no base64":      {map[string]string{"token": "a.!!.b"}, "", Pod{}},
		"a payload that is no JSON":        {map[string]string{"token": "a." + encode([]byte("x")) + ".b"}, "", Pod{}},
		"something that is no token":       {map[string]string{"token": "secret"}, "", Pod{}},
		"a namespace without a token":      {map[string]string{"namespace": "ns"}, "ns", Pod{}},
		"no service account, as at a desk": {nil, "", Pod{}},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			for file, text := range tc.files {
				if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			namespace, pod := ReadServiceAccount(dir)
			if namespace != tc.wantNamespace || pod != tc.want {
				t.Errorf("ReadServiceAccount = %q, %v, want %q, %v", namespace, pod, tc.wantNamespace, tc.want)
			}
		})
	}
}
