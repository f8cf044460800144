package explain

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/election"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

// The plugin does this before it runs a command, and these tests print answers without one.
func init() { query.RememberCommands() }

// fixedCluster is a read-only API server. It has objects by resource, with names that are unique across namespaces.
type fixedCluster map[string][]metav1.Object

var (
	resourcePath = regexp.MustCompile(`^/apis?/(.*v1)(?:/namespaces/[^/]+)?/([^/]+)(?:/([^/]+))?$`)
	// listKinds has the lists whose reader needs their kind.
	listKinds = map[string]string{
		"persistentvolumes": "PersistentVolumeList", "persistentvolumeclaims": "PersistentVolumeClaimList", "volumeattachments": "VolumeAttachmentList",
	}
)

func (c fixedCluster) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	match, isTenant := resourcePath.FindStringSubmatch(r.URL.Path), r.Header.Get("Impersonate-User") != ""
	switch {
	case isTenant && !strings.Contains(r.URL.Path, "/namespaces/shop/"):
		w.WriteHeader(http.StatusForbidden)
	case match == nil, r.Method == http.MethodPost:
		fmt.Fprint(w, `{"status":{"allowed":true}}`)
	case r.URL.Query().Has("sendInitialEvents"):
		w.WriteHeader(http.StatusUnprocessableEntity)
	case r.URL.Query().Has("watch"):
		<-r.Context().Done()
	case match[3] != "":
		if found := c.matching(match[2], "metadata.name="+match[3]); len(found) > 0 && strings.Contains(r.URL.Path, "/"+found[0].GetNamespace()) {
			_ = json.NewEncoder(w).Encode(found[0])
		} else {
			w.WriteHeader(http.StatusNotFound)
		}
	default:
		items, _ := json.Marshal(c.matching(match[2], r.FormValue("fieldSelector")))
		fmt.Fprintf(w, `{"apiVersion":%q,"kind":%q,"metadata":{"resourceVersion":"1"},"items":%s}`, match[1], listKinds[match[2]], items)
	}
}

func (c fixedCluster) matching(resource, selector string) (found []metav1.Object) {
	for _, object := range c[resource] {
		set := fields.Set{"metadata.name": object.GetName()}
		if event, ok := object.(*corev1.Event); ok {
			set["involvedObject.uid"] = string(event.InvolvedObject.UID)
			set["involvedObject.kind"] = event.InvolvedObject.Kind
			set["type"] = event.Type
			set["reason"] = event.Reason
		}
		if pod, ok := object.(*corev1.Pod); ok {
			set["status.phase"] = string(pod.Status.Phase)
		}
		if fields.ParseSelectorOrDie(selector).Matches(set) {
			found = append(found, object)
		}
	}
	return found
}

// shop returns a cluster with a working sidecar, and with a claim in each situation.
func shop() fixedCluster {
	// The volumes are released in the future, so that their deadlines are fixed and have not passed.
	created, released := metav1.NewTime(time.Date(2020, 1, 2, 3, 0, 0, 0, time.UTC)), metav1.NewTime(time.Date(2120, 1, 2, 3, 0, 0, 0, time.UTC))
	c := fixedCluster{}
	add := func(resource string, object metav1.Object) {
		object.SetCreationTimestamp(created)
		c[resource] = append(c[resource], object)
	}
	class := func(name string) *fixture.ClassBuilder { return fixture.Class(name).Provisioner(driverName) }
	claim := func(name, class string) *fixture.ClaimBuilder {
		return fixture.Claim(name).Namespace("shop").UID(name).Class(class).For(driverName)
	}
	volume := func(name string, of *fixture.ClaimBuilder, phase corev1.PersistentVolumePhase) {
		pv := fixture.PV(name).ProvisionedBy(driverName).Class(*of.Obj().Spec.StorageClassName).BoundTo(of.Obj()).Phase(phase).Obj()
		pv.Status.LastPhaseTransitionTime = &released
		add("persistentvolumes", pv)
	}
	warn := func(claim, message string) {
		add("events", &corev1.Event{
			InvolvedObject: corev1.ObjectReference{Kind: wellknown.KindClaim, Namespace: "shop", Name: claim, UID: types.UID(claim)},
			Type:           corev1.EventTypeWarning,
			Reason:         "ProvisioningFailed",
			Message:        message,
			Count:          3,
			LastTimestamp:  metav1.NewTime(time.Now().Add(-10 * time.Hour)),
		})
	}
	for _, b := range []*fixture.ClassBuilder{
		class("fast"), class("late").WaitForFirstConsumer(), class("delayed").Annotation(wellknown.AnnDeleteDelay, "72h"),
		class("rebinds").Annotation(wellknown.AnnDeleteDelay, "72h").Annotation(wellknown.AnnRebind, "always"),
	} {
		add("storageclasses", b.Obj())
	}
	for _, b := range []*fixture.ClaimBuilder{
		claim("new", "fast"), claim("failing", "fast"), claim("no-class", "misspelled"), claim("no-pod", "late"),
		claim("clone", "fast").FromClaim("missing"), claim("restore", "fast").Selector("velero.io/dynamic-pv-restore", "shop.restore"),
		claim("held", "fast").Bound("pv-held").Finalizer("kubernetes.io/pvc-protection").Terminating(),
		claim("uploads", "delayed").Bound("pv-empty"), claim("too-large", "rebinds").Size("1Ti"), claim("saved", "delayed").Volume("pv-saved"),
	} {
		add("persistentvolumeclaims", b.Obj())
	}
	volume("pv-held", claim("held", "fast"), corev1.VolumeBound)
	volume("pv-empty", claim("uploads", "delayed"), corev1.VolumeBound)
	for name, class := range map[string]string{"uploads": "delayed", "gone": "delayed", "saved": "delayed", "too-large": "rebinds", "attached": "fast"} {
		volume("pv-"+name, claim(name, class).UID("earlier-"+name), corev1.VolumeReleased)
	}
	add("volumeattachments", fixture.Attachment("csi-1", driverName, "pv-attached", "node-1"))
	warn("failing", `failed to provision volume with StorageClass "fast": rpc error: code = ResourceExhausted desc = the pool is full`)
	warn("restore", "claim selector is not supported by dynamic provisioning: remove spec.selector")
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "held"}}
	add("pods", &corev1.Pod{
		Namespace: "shop", Name: "db-0",
		Spec: corev1.PodSpec{NodeName: "node-1", Volumes: []corev1.Volume{{VolumeSource: source}}},
	})
	add("pods", &corev1.Pod{
		Namespace: "storage", Name: "controller-0",
		Spec:   corev1.PodSpec{NodeName: "node-1", Containers: []corev1.Container{{Name: "csi-provisioner", Args: []string{"--leader-election"}}}},
		Status: corev1.PodStatus{Phase: corev1.PodRunning},
	})
	add("leases", &coordinationv1.Lease{
		Namespace: "storage", Name: election.LeaseName(driverName),
		Spec: coordinationv1.LeaseSpec{
			HolderIdentity: new("controller-0_859d23495cedd3e4-9fe8d7844b8ae83a"), RenewTime: new(metav1.NowMicro()), LeaseDurationSeconds: new(int32(3600)),
		},
	})
	return c
}

// The golden file has what a user sees in a terminal of 80 columns.
func TestOutput(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(shop())
	defer server.Close()
	var transcript strings.Builder
	for _, commandLine := range []string{
		"-A", "shop/new", "shop/failing", "shop/failing --as=tenant", "shop/no-class", "shop/no-pod", "shop/clone", "shop/restore",
		"shop/restore --as=tenant", "shop/held --as=tenant", "shop/held", "shop/uploads", "shop/too-large", "shop/saved", "shop/gone",
		"pv/pv-gone", "pv/pv-uploads", "pv/pv-saved", "pv/pv-attached", "shop/new -o wide", "pv/pv-attached -o wide",
	} {
		o := explaining(t, options.Environment{}, append(strings.Fields(commandLine), "--master="+server.URL)...)
		if _, err := o.check(); err != nil {
			t.Fatal(err)
		}
		o.Program = hint.PluginName
		page := query.Page{Terminal: 80}
		if answer, err := o.Answer(t.Context()); err != nil {
			page.Textf("Error: %v", err)
		} else {
			answer.WriteTable(&page, o.Output == query.OutputWide)
		}
		fmt.Fprintf(&transcript, "\n$ explain %s\n%s", commandLine, &page)
	}
	// A pasted command runs later, perhaps twice, and perhaps on another cluster.
	if command := regexp.MustCompile(`(?m)^ *kubectl .*\bdelete .*`).FindString(transcript.String()); command != "" {
		t.Errorf("the output suggests %s", command)
	}
	golden.Compare(t, "testdata/output.golden", transcript.String())
}

func TestEverySecretIsShown(t *testing.T) {
	t.Parallel()
	for field := range reflect.TypeFor[volume.SecretRefs]().Fields() {
		var refs volume.SecretRefs
		reflect.ValueOf(&refs).Elem().FieldByIndex(field.Index).Set(reflect.ValueOf(&corev1.SecretReference{}))
		if got := pvSecrets(refs); len(got) != 1 {
			t.Errorf("pvSecrets shows SecretRefs.%s %d times, want once", field.Name, len(got))
		}
	}
}
