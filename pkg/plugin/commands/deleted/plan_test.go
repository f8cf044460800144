package deleted

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func (w *world) describeDecision() string {
	p, err := w.decide(w.request)
	if err != nil {
		return "refuse: " + err.Error()
	}
	action, safe := "reserve", "safe"
	switch {
	case !p.needsWrite:
		action = "leave"
	case p.bindsClaim():
		action = "bind"
	case p.createsClaim():
		action = "create"
	}
	if !p.safety.covers(noon) {
		safe = "doubt: " + p.safety.doubt
	}
	return fmt.Sprintf("%s %s for %s, %s", action, p.pv.Name, p.target.Name, safe)
}

func goldenReceipt(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("testdata/receipt.golden.json")
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(text))
}

func TestDecisions(t *testing.T) {
	t.Parallel()
	const safe, doubt = "reserve v for data, safe", "reserve v for data, doubt: "
	renamed := onVolume(wellknown.AnnUndeleted, goldenReceipt(t))
	inTime := onVolume(wellknown.AnnUndeleted, `{"from":"data","safeUntil":"2030-01-02T11:59:30Z"}`)
	tooLate := onVolume(wellknown.AnnUndeleted, `{"from":"data"}`)
	marked, temporary := onVolume(wellknown.AnnDeletionBegun, "gone"), onVolume(wellknown.AnnTemporary, "gone")
	young := func(w *world) { w.pv.CreationTimestamp.Time = noon.Add(-2 * time.Hour) }
	missing := inNamespace(namespaceFacts{isMissing: true})
	for name, tc := range map[string]struct {
		changes []change
		want    string
	}{
		"in its delay":                  {nil, safe},
		"in its last second":            {[]change{onClass(wellknown.AnnDeleteDelay, "1h1s")}, safe},
		"its delay ends in this second": {[]change{onClass(wellknown.AnnDeleteDelay, "1h0.5s")}, doubt + "its delete delay ended"},
		"retained":                      {[]change{retained, noDelay, original}, safe},
		"an invalid delay":              {[]change{onClass(wellknown.AnnDeleteDelay, "72")}, safe},
		"no delay":                      {[]change{noDelay}, doubt + "it has no delete delay"},
		"temporary":                     {[]change{temporary}, doubt + "it has no delete delay"},
		"an unknown flag":               {[]change{noDelay, unseenSidecar}, doubt + "it shows no delete delay"},
		"an unknown flag and its copy":  {[]change{noDelay, unseenSidecar, onVolume(wellknown.AnnDeleteDelay, "2h")}, safe},
		"an unknown program":            {[]change{unseenSidecar}, doubt + "nothing shows that the sidecar"},
		"external-provisioner":          {[]change{original}, doubt + "external-provisioner"},
		"another provisioner":           {[]change{onVolume(wellknown.AnnProvisionedBy, "other")}, doubt + "another provisioner"},
		"no time of release":            {[]change{noReleaseTime}, doubt + "the start of its delete delay"},
		"the phase lags":                {[]change{phase(corev1.VolumeBound, 100*time.Hour)}, safe},

		"bound":                    {[]change{boundTo("data")}, "refuse: the volume is bound"},
		"terminating":              {[]change{pvDeleted}, "refuse: the PersistentVolume is being deleted"},
		"marked":                   {[]change{marked, retained}, "refuse: its deletion has begun"},
		"marked, reserved by hand": {[]change{marked, reservedFor("data")}, "refuse: its deletion has begun"},
		"an outdated mark":         {[]change{onVolume(wellknown.AnnDeletionBegun, "earlier")}, safe},
		"none":                     {[]change{reservedFor("other")}, "refuse: no volume"},

		"two, one opts out":         {[]change{second, onVolume(wellknown.AnnRebind, "false")}, "refuse: 2 volumes"},
		"two, one reserved":         {[]change{second, reservedFor("data"), inTime}, "refuse: 2 volumes"},
		"two, one not yet released": {[]change{second, phase(corev1.VolumeBound, time.Hour)}, "refuse: 2 volumes"},
		"one of two":                {[]change{second, byVolume}, safe},
		"a second reservation":      {[]change{second, reservedFor("data"), byVolume}, "refuse: PersistentVolume w is reserved"},

		"back on an empty volume":  {[]change{second, boundTo("data")}, safe},
		"a claim asks":             {[]change{withClaim(fixture.Claim("data").Volume("v"))}, "bind v for data, safe"},
		"a terminating claim asks": {[]change{withClaim(fixture.Claim("data").Volume("v").Terminating())}, "refuse: PVC team/data is being deleted"},
		"a new name":               {[]change{asClaim("old")}, "create v for old, safe"},
		"a taken name":             {[]change{asClaim("old"), withClaim(fixture.Claim("old"))}, "refuse: PVC team/old already exists"},
		"a reserved name":          {[]change{asClaim("old"), second, reservedFor("old")}, "refuse: PersistentVolume w is reserved"},

		"no namespace":            {[]change{missing}, "refuse: namespace team is gone"},
		"a young namespace":       {[]change{inNamespace(namespaceFacts{created: noon})}, "refuse: namespace team is newer"},
		"an unreadable namespace": {[]change{inNamespace(namespaceFacts{err: os.ErrDeadlineExceeded})}, "refuse: namespace team may be newer"},
		"a trusted namespace":     {[]change{missing, trusting}, safe},

		"a repeat after the deadline":   {[]change{reservedFor("data"), inTime}, "leave v for data, safe"},
		"a repeat of a late run":        {[]change{young, reservedFor("data"), tooLate}, "leave v for data, doubt"},
		"a repeat of a half-done run":   {[]change{asClaim("old"), reservedFor("old"), renamed, second}, "create v for old, safe"},
		"a repeat of a finished run":    {[]change{asClaim("old"), boundTo("old"), renamed}, "leave v for old, safe"},
		"a repeat beside the empty one": {[]change{boundTo("data"), inTime, second}, "refuse: the volume is bound"},
		"deleted a second time":         {[]change{tooLate}, safe},
		"reserved with an opt-out":      {[]change{reservedFor("data"), inTime, onVolume(wellknown.AnnRebind, "false")}, safe},
		"by hand, at any time":          {[]change{reservedFor("data")}, doubt},
		"by hand, surely in time":       {[]change{young, reservedFor("data")}, "leave v for data, safe"},
		"by hand, and temporary":        {[]change{young, temporary, reservedFor("data")}, doubt},
		"by hand, bound by controller":  {[]change{retained, reservedFor("data"), onVolume(storagehelpers.AnnBoundByController, "yes")}, safe},
	} {
		if got := newWorld(tc.changes...).describeDecision(); !strings.HasPrefix(got, tc.want) {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestPatchIsConditionalAndHasTheGoldenReceipt(t *testing.T) {
	t.Parallel()
	w := newWorld(asClaim("old"))
	p, err := w.decide(w.request)
	if err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf(`{"metadata":{"resourceVersion":"7","annotations":{"provisioner.storage.kubernetes.io/deletion-begun":null,`+
		`"provisioner.storage.kubernetes.io/rebind":null,"provisioner.storage.kubernetes.io/rebind-copied-for":null,`+
		`"provisioner.storage.kubernetes.io/undeleted":%q,"pv.kubernetes.io/bound-by-controller":null}},`+
		`"spec":{"claimRef":{"name":"old","resourceVersion":null,"uid":null}}}`, goldenReceipt(t))
	if got, err := json.Marshal(p.reservePatch(nil)); err != nil || string(got) != want {
		t.Errorf("got %s, %v, want %s", got, err, want)
	}
}
