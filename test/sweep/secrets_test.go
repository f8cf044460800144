package sweep

import (
	"maps"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const secretName = "credentials"

var credentials = map[string]string{"password": "open sesame"}

func (w *world) createSecret() {
	secret := fixture.Secret(namespace, secretName, nil)
	secret.Data = map[string][]byte{"password": []byte(credentials["password"])}
	w.create(secret)
}

// authenticate refuses a call without the class's Secret. Some real drivers report success instead,
// and leave the volume behind, so a retry with the Secret is no excuse.
func (w *world) authenticate(method string, secrets map[string]string) error {
	if !w.story.hasSecret || maps.Equal(secrets, credentials) {
		return nil
	}
	w.violate(withoutSecret, nil, method)
	return errFailed
}

// The stories take each path to the driver. A kill before each call shows that the next process
// finds the Secret too, and a failure that a retry has it.
func TestEveryCallHasTheSecret(t *testing.T) {
	invalidPV := story{given: []step{invalidatePVs, create, wait(lag)}, steps: []step{remove}}
	classGone := story{given: []step{create, classes.removeAll}, steps: []step{remove}}
	paths := map[string]story{"invalid-pv": invalidPV, "class-gone": classGone}
	for _, name := range []string{"create-after-timeout", "restore", "orphan", "graceful-stop", "too-small", "delay", "nodes"} {
		paths[name] = stories[name]
	}

	for name, s := range paths {
		t.Run(name, func(t *testing.T) {
			s.hasSecret = true
			isCall := func(point string) bool {
				return strings.HasPrefix(point, "before-") && strings.HasSuffix(point, "Volume.1")
			}
			atPoints(t, s, isCall, []string{"kill", "fail"}, func(w *world) {
				w.finish()
				for _, v := range w.result.Violations {
					if v.Exception == "" {
						t.Errorf("%s: %s: %s", w.result.Case, v.Rule, v.Detail)
					}
				}
			})
		})
	}
}
