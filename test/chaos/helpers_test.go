package chaos

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestUnsettled(t *testing.T) {
	t.Parallel()
	pv := func() *fixture.PVBuilder {
		return fixture.PV("p").ProvisionedBy("d").Handle("v").Phase(corev1.VolumeBound)
	}
	volume := memdriver.Volume{ID: "v", Name: "p"}
	tests := map[string]struct {
		state state
		want  []string
	}{
		"nothing at all": {},
		"a bound claim with PV and volume": {state: state{
			claims:  []corev1.PersistentVolumeClaim{*fixture.Claim("c").Bound("p").Obj()},
			pvs:     []corev1.PersistentVolume{*pv().Obj()},
			volumes: []memdriver.Volume{volume},
		}},
		"an operation in progress": {state: state{leases: []coordinationv1.Lease{{Name: "l", Annotations: map[string]string{wellknown.AnnOperation: "{}"}}}}, want: []string{"Lease l has the operation {}"}},
		"a leaked volume":          {state: state{volumes: []memdriver.Volume{volume}}, want: []string{"volume v (p) has no PV"}},
		"a PV without a volume":    {state: state{pvs: []corev1.PersistentVolume{*pv().Obj()}}, want: []string{"PV p has no volume v"}},
		"a PV that is not bound":   {state: state{pvs: []corev1.PersistentVolume{*pv().Phase(corev1.VolumeReleased).Obj()}, volumes: []memdriver.Volume{volume}}, want: []string{"PV p is Released"}},
		"a terminating PV":         {state: state{pvs: []corev1.PersistentVolume{*pv().Terminating().Obj()}, volumes: []memdriver.Volume{volume}}, want: []string{"PV p is terminating with finalizers [" + wellknown.FinalizerPV + "]"}},
		"a pending claim":          {state: state{claims: []corev1.PersistentVolumeClaim{*fixture.Claim("c").Obj()}}, want: []string{"claim c is "}},
		"a terminating claim":      {state: state{claims: []corev1.PersistentVolumeClaim{*fixture.Claim("c").Terminating().Finalizer("f").Obj()}}, want: []string{"claim c is terminating with finalizers [f]"}},
		"a leftover finalizer":     {state: state{claims: []corev1.PersistentVolumeClaim{*fixture.Claim("c").Bound("p").Finalizer(wellknown.FinalizerProvisioningInProgress).Obj()}}, want: []string{"claim c is bound and still marked"}},
		"a leftover annotation":    {state: state{claims: []corev1.PersistentVolumeClaim{*fixture.Claim("c").Bound("p").Annotation(wellknown.AnnProvisioningInProgress, "").Obj()}}, want: []string{"claim c is bound and still marked"}},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if diff := cmp.Diff(tc.want, tc.state.unsettled()); diff != "" {
				t.Errorf("problems (-want +got):\n%s", diff)
			}
		})
	}
}

func TestRepeatedDeletes(t *testing.T) {
	t.Parallel()
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	call := func(key string, second int, code codes.Code) memdriver.Call {
		at := start.Add(time.Duration(second) * time.Second)
		return memdriver.Call{Method: "DeleteVolume", Key: key, Code: code, Begin: at, End: at}
	}
	tests := map[string]struct {
		calls         []memdriver.Call
		interruptions []time.Time
		want          int
	}{
		"once each":                   {calls: []memdriver.Call{call("a", 0, codes.OK), call("b", 1, codes.OK)}},
		"again after an error":        {calls: []memdriver.Call{call("a", 0, codes.Internal), call("a", 1, codes.OK)}},
		"again after a success":       {calls: []memdriver.Call{call("a", 0, codes.OK), call("a", 1, codes.OK)}, want: 1},
		"again after the timeout":     {calls: []memdriver.Call{call("a", 0, codes.OK), call("a", int(callTimeout.Seconds()), codes.OK)}},
		"again after a restart":       {calls: []memdriver.Call{call("a", 0, codes.OK), call("a", 1, codes.OK)}, interruptions: []time.Time{start.Add(time.Second / 2)}},
		"again, long after a restart": {calls: []memdriver.Call{call("a", 10, codes.OK), call("a", 11, codes.OK)}, interruptions: []time.Time{start}, want: 1},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := repeatedDeletes(tc.calls, tc.interruptions); len(got) != tc.want {
				t.Errorf("problems %q, want %d", got, tc.want)
			}
		})
	}
}

func TestResourceOf(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{
		"/api/v1/persistentvolumes":                          "persistentvolumes",
		"/api/v1/persistentvolumes/p":                        "persistentvolumes",
		"/api/v1/namespaces/n/persistentvolumeclaims/c":      "persistentvolumeclaims",
		"/apis/coordination.k8s.io/v1/namespaces/n/leases/l": "leases",
		"/apis/storage.k8s.io/v1/storageclasses":             "storageclasses",
		"/api/v1/namespaces/n":                               "namespaces",
		"/apis/storage.k8s.io/v1":                            "",
		"/readyz":                                            "",
	} {
		if got := resourceOf(httptest.NewRequest(http.MethodGet, path, nil)); got != want {
			t.Errorf("%s is about %q, want %q", path, got, want)
		}
	}
}

func TestProxyInjectsFaults(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		fate          fault
		wantStatus    int // 0: the connection breaks
		wantForwarded bool
	}{
		"no fault":        {wantStatus: http.StatusTeapot, wantForwarded: true},
		"an error":        {fate: fault{status: http.StatusConflict, reason: metav1.StatusReasonConflict}, wantStatus: http.StatusConflict},
		"a lost request":  {fate: fault{loseRequest: true}},
		"a lost response": {fate: fault{loseResponse: true}, wantForwarded: true},
	}
	for name, tc := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forwarded := false
			backend := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				forwarded = true
				w.WriteHeader(http.StatusTeapot)
				_, _ = io.WriteString(w, "body")
			})
			p := &proxy{}
			p.setFaults(func(*http.Request) fault { return tc.fate })
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { p.serve(w, r, backend) }))
			response, err := server.Client().Post(server.URL+"/api/v1/x", "", nil)
			status, body := 0, ""
			if err == nil {
				text, _ := io.ReadAll(response.Body)
				_ = response.Body.Close()
				status, body = response.StatusCode, string(text)
			}
			server.Close() // It waits for the handler.
			if status != tc.wantStatus || forwarded != tc.wantForwarded {
				t.Errorf("status %d, API server forwarded %v, want %d, %v (%v)", status, forwarded, tc.wantStatus, tc.wantForwarded, err)
			}
			if status == http.StatusTeapot && body != "body" {
				t.Errorf("body %q", body)
			}
		})
	}
}

// A sidecar must have only its own rights, and see a refusal as it is: it then goes on without records.
func TestProxyForwardsARefusalOfLeases(t *testing.T) {
	t.Parallel()
	config, err := clientcmd.BuildConfigFromFlags("", newEnvironment(t, cluster.Shared(t), memdriver.Config{}).kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	_, err = kubernetes.NewForConfigOrDie(config).CoordinationV1().Leases("default").Get(t.Context(), "l", metav1.GetOptions{})
	if !apierrors.IsForbidden(err) {
		t.Errorf("error %v, want the refusal of the API server", err)
	}
}
