package e2e

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestCachedSecretIsReadOnceUntilItIsRefusedAndNeverLogged(t *testing.T) {
	t.Parallel()
	// client-go dumps a binary response in lines of 16 bytes, so one line always has the whole word.
	const word = "hush"
	oldPassword, newPassword := strings.Repeat(word, 12)+"old", strings.Repeat(word, 12)+"new"
	w := sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{RecordSecrets: true})
	secrets := w.Client.CoreV1().Secrets(w.Namespace)
	cluster.Create(t, secrets.Create, fixture.Secret(w.Namespace, "account", map[string]string{"password": oldPassword}))
	class := w.Class(t, fixture.Class("secret").
		Parameter(wellknown.ParamSecretName, "account").Parameter(wellknown.ParamSecretNamespace, w.Namespace))

	var reads atomic.Int32
	w.Kubeconfig = apiproxy.Start(t, w.Kubeconfig, apiproxy.Hooks{Request: func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "/secrets/account") {
			reads.Add(1)
		}
		return false
	}})
	process := sidecar.Start(t, w.Options("--secret-cache-ttl=1h", "-v=10"))

	const volumes = 3
	for i := range volumes {
		w.Claim(t, fixture.Claim(fmt.Sprint("data-", i)).Class(class))
	}
	for i := range volumes {
		w.Bound(t, fmt.Sprint("data-", i))
		w.DeleteClaim(t, fmt.Sprint("data-", i))
	}
	w.Empty(t)
	expect(t, reads.Load() == 1, "one read of the Secret", reads.Load())

	rotated := fixture.Secret(w.Namespace, "account", map[string]string{"password": newPassword})
	must[*corev1.Secret](t)(secrets.Update(t.Context(), rotated, metav1.UpdateOptions{}))
	w.Driver.Add(memdriver.Rule{
		Method: "CreateVolume", Code: codes.Unauthenticated, Message: "wrong password " + oldPassword,
		When: func(call memdriver.Call) bool { return call.Create().GetSecrets()["password"] != newPassword },
	})
	w.Claim(t, fixture.Claim("later").Class(class))
	w.Bound(t, "later")
	calls := w.Driver.Calls("CreateVolume")[volumes:]
	expect(t, len(calls) == 2, "one refused call, and one with the new password", calls)

	log := process.Log()
	expect(t, strings.Contains(log, "Response Body"), "a log with the bodies of other responses", len(log))
	for _, text := range []string{word + word, base64.StdEncoding.EncodeToString([]byte(oldPassword[:12]))} {
		expect(t, !strings.Contains(log, text), "no Secret in the log", text)
	}
}
