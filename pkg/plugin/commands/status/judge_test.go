package status

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const name = "d"

var now = time.Unix(1_800_000_000, 0)

// healthy returns a cluster whose driver has a leader, and the classes "fast" and "late".
func healthy() *clusterState {
	s := newClusterState()
	s.Inventory = &locate.Inventory{LeasesAsOf: now, Registered: sets.New(name), Classes: locate.Classes{
		"fast": fixture.Class("fast").Provisioner(name).Obj(),
		"late": fixture.Class("late").Provisioner(name).WaitForFirstConsumer().Obj(),
	}}
	s.Leases = []*coordinationv1.Lease{{Name: name, Spec: coordinationv1.LeaseSpec{
		HolderIdentity: new("pod_0123456789abcdef"), LeaseDurationSeconds: new(int32(15)), RenewTime: &metav1.MicroTime{Time: now},
	}}}
	return s
}

func (s *clusterState) claim(b *fixture.ClaimBuilder, age time.Duration) {
	claim := b.Obj()
	claim.CreationTimestamp.Time = now.Add(-age)
	s.addClaim(claim)
}

func (s *clusterState) fails(claim, message string) {
	s.claim(fixture.Claim(claim).UID(claim).Class("fast").For(name), time.Second)
	event := &corev1.Event{Type: corev1.EventTypeWarning, Reason: "ProvisioningFailed", Message: message}
	event.InvolvedObject.UID = fixture.Claim(claim).UID(claim).Obj().UID
	s.addEvent(event)
}

// failedHandOver adds the claim with the warning of kube-controller-manager.
func (s *clusterState) failedHandOver(b *fixture.ClaimBuilder, message string) {
	s.claim(b, time.Second)
	event := &corev1.Event{Type: corev1.EventTypeWarning, Reason: "ProvisioningFailed", Message: message}
	event.Source.Component, event.InvolvedObject.UID = "persistentvolume-controller", b.Obj().UID
	s.addEvent(event)
}

func (s *clusterState) released(pvName, delay string, age time.Duration) {
	pv := fixture.PV(pvName).UID(pvName).Handle("h").ProvisionedBy(name).BoundTo(fixture.Claim(pvName).UID("gone").Obj()).
		Phase(corev1.VolumeReleased).Annotation(wellknown.AnnDeleteDelay, delay).Obj()
	pv.Status.LastPhaseTransitionTime = &metav1.Time{Time: now.Add(-age)}
	s.addPV(pv)
}

func (s *clusterState) record(volume string, age time.Duration) {
	lease := s.Leases[0].DeepCopy()
	lease.Spec.AcquireTime = &metav1.MicroTime{Time: now.Add(-age)}
	op := &operations.Operation{Driver: name, VolumeName: volume, Claim: operations.Object{Namespace: "ns", Name: "gone"}}
	s.records = append(s.records, operations.Record{Lease: lease, Operation: op, AsOf: now})
}

func refused(resource string) error {
	return &locate.ListError{Resource: resource, Err: apierrors.NewForbidden(corev1.Resource(resource), "", errors.New("no"))}
}

func TestJudge(t *testing.T) {
	t.Parallel()
	plain := func() *fixture.ClaimBuilder { return fixture.Claim("c").UID("c").Class("fast").For(name) }
	for title, tc := range map[string]struct {
		change  func(s *clusterState)
		verdict string
		want    string // matches the table, with single blanks
	}{
		"an idle leader": {func(*clusterState) {}, verdictOK, "active, leader pod .* Crash-safe likely"},
		"the original":   {func(s *clusterState) { s.Leases[0].Spec.HolderIdentity = new("pod") }, verdictOK, "external-provisioner .* Crash-safe no"},
		"a delay under the original": {func(s *clusterState) {
			s.Leases[0].Spec.HolderIdentity, s.Classes["fast"].Annotations = new("pod"), map[string]string{wellknown.AnnDeleteDelay: "72h"}
		}, verdictOK, "fast deleted immediately, because external-provisioner ignores the delete delay late deleted immediately$"},
		"a mistake without a sidecar": {func(s *clusterState) {
			s.Leases, s.Classes["fast"].Labels = nil, map[string]string{wellknown.AnnDeleteDelay: "72h"}
		}, verdictOK, "Warning: StorageClass fast: label"},
		"a PVC that waits for Velero": {func(s *clusterState) {
			s.fails("c", "claim Selector is not supported")
			s.claim(plain().Selector("velero.io/dynamic-pv-restore", "default.c.x2x7q"), time.Hour)
		}, verdictOK, "1 waiting VeleroRestore"},
		"a temporary volume": {func(s *clusterState) {
			s.released("a", "24h", time.Hour)
			s.pvs["a"].Annotations[wellknown.AnnTemporary] = "gone"
		}, verdictStuck, "1 stuck InProgress"},
		"a new claim":       {func(s *clusterState) { s.claim(plain(), time.Minute) }, verdictOK, "1 waiting InProgress"},
		"an old claim":      {func(s *clusterState) { s.claim(plain(), time.Hour) }, verdictStuck, "Next kubectl csi-provisioner explain -n default c"},
		"no pod for a year": {func(s *clusterState) { s.claim(fixture.Claim("c").Class("late"), 9000*time.Hour) }, verdictOK, "1 waiting NoPod"},
		"the first pod after a year": {func(s *clusterState) {
			s.claim(fixture.Claim("c").Class("late"), 9000*time.Hour)
			s.pods.Add(&corev1.Pod{
				Namespace: "default", CreationTimestamp: metav1.NewTime(now.Add(-time.Second)),
				Spec: corev1.PodSpec{Volumes: []corev1.Volume{{
					PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "c"}}}},
			})
		}, verdictOK, "1 waiting PodNotScheduled"},
		"a populator":                 {func(s *clusterState) { s.claim(plain().From("example.com", "Image", "i"), time.Hour) }, verdictOK, "1 waiting Populator"},
		"no class":                    {func(s *clusterState) { s.claim(fixture.Claim("c").Class("nosuch"), 0) }, verdictStuck, "Without a driver .* NoStorageClass"},
		"no leader":                   {func(s *clusterState) { s.Leases[0].Spec.HolderIdentity = nil; s.claim(plain(), 0) }, verdictStuck, "1 stuck NoLeader"},
		"a delay":                     {func(s *clusterState) { s.released("a", "24h", time.Hour) }, verdictOK, "1 waiting DeleteDelay"},
		"a delay that has just ended": {func(s *clusterState) { s.released("a", "59m", time.Hour) }, verdictOK, `1 waiting InProgress, oldest pv/a \(60s\)`},
		"a delay that is over":        {func(s *clusterState) { s.released("a", "1m", time.Hour) }, verdictStuck, "Next kubectl csi-provisioner explain pv/a"},
		"a delay that is none":        {func(s *clusterState) { s.released("a", "7", 0) }, verdictStuck, "InvalidDeleteDelay"},
		"the delay of another":        {func(s *clusterState) { s.released("a", "24h", 0); s.released("b", "1m", time.Hour) }, verdictOK, "of PersistentVolume a, which waits for its delete delay"},
		"an orphan":                   {func(s *clusterState) { s.record("a", time.Hour) }, verdictStuck, "1 stuck Orphaned, oldest ns/gone.*24 hours.*operations forget"},
		"an orphan on a lost node": {func(s *clusterState) {
			s.record("a", time.Hour)
			s.records[0].Operation.SelectedNode = "retired"
			s.records[0].Operation.Progress.Open = true
			s.onDemand.Nodes = waits.Known([]*corev1.Node{}, nil)
			s.addEvent(&corev1.Event{Type: corev1.EventTypeWarning, Reason: "ProvisioningFailed", Message: "(if the driver needs longer, raise --timeout)"})
		}, verdictStuck, `\(node retired no longer exists\)`},
		"a finished operation":   {func(s *clusterState) { s.record("a", time.Hour); s.addPV(fixture.PV("a").Driver(name).Obj()) }, verdictOK, "recent operation STORAGECLASS"},
		"no right to see claims": {func(s *clusterState) { s.claimsErr = refused("persistentvolumeclaims") }, verdictUnknown, "Waiting PVCs unknown"},
		"no right to see events": {func(s *clusterState) { s.eventsErr = refused("events"); s.claim(plain(), 0) }, verdictOK, "as far as can be seen.* 1 waiting Unknown"},
		"no right to see Leases": {func(s *clusterState) { s.Leases, s.LeasesErr = nil, refused("leases"); s.claim(plain(), 0) }, verdictOK, "Sidecar unknown"},
		"a list has failed": {func(s *clusterState) {
			s.LeasesErr = &locate.ListError{Resource: "leases", Err: apierrors.NewInternalError(errors.New("etcd"))}
		}, verdictUnknown, "unknown: a request .* etcd"},
		"a delay in arguments that are not found": {func(s *clusterState) {
			s.released("a", "", time.Hour)
			delete(s.pvs["a"].Annotations, wellknown.AnnDeleteDelay)
		}, verdictOK, "as far as can be seen.* may be waiting for --delete-delay"},
		"no right to see the class, whose delay wins": {func(s *clusterState) {
			s.Classes, s.ClassesErr = nil, refused("storageclasses")
			s.released("a", "24h", time.Hour)
		}, verdictOK, "as far as can be seen.* 1 waiting Unknown.* delete delay of its StorageClass"},
		"no right to see the class, which may wait for a pod": {func(s *clusterState) {
			s.Classes, s.ClassesErr = nil, refused("storageclasses")
			s.claim(fixture.Claim("c").Class("late"), time.Hour)
		}, verdictOK, "as far as can be seen.* 1 waiting Unknown.* may be waiting for the first pod"},
		"no right to see the class of a claim that was handed over": {func(s *clusterState) {
			s.Classes, s.ClassesErr = nil, refused("storageclasses")
			s.claim(plain(), time.Hour)
		}, verdictStuck, "1 stuck InProgress"},
		"a claim that came before its class": {func(s *clusterState) {
			s.failedHandOver(plain(), `storageclass.storage.k8s.io "fast" not found`)
		}, verdictOK, "1 waiting InProgress"},
		"a claim that cannot be handed over": {func(s *clusterState) {
			s.failedHandOver(fixture.Claim("c").UID("c").Class("fast"), "Error saving claim: denied")
		}, verdictStuck, "1 stuck ProvisioningFailed.* denied"},
		"the same error with other names and IDs": {func(s *clusterState) {
			s.fails("a", "claim a: quota exceeded (request 4f21-93ab-77c1)")
			s.fails("b", "claim b: quota exceeded (request 0a5e-1203-bb09)")
			s.fails("c", "type gp9 is unknown")
			s.fails("e", "type gp8 is unknown")
		}, verdictStuck, `4, stuck: 4 2 stuck .* quota .* 1 stuck .* gp9 .* 1 stuck .* gp8`},
	} {
		s := healthy()
		tc.change(s)
		r := judge(s, view{now: now})
		var table query.Page
		r.WriteTable(&table, false)
		if r.Verdict != tc.verdict || !regexp.MustCompile(tc.want).MatchString(strings.Join(strings.Fields(table.String()), " ")) {
			t.Errorf("%s: want %s and %q, got %s:\n%s", title, tc.verdict, tc.want, r.Verdict, &table)
		}
	}
}

func TestOneDriver(t *testing.T) {
	t.Parallel()
	for only, want := range map[string]string{name: verdictOK, "misspelt": verdictUnknown} {
		s := healthy()
		s.claim(fixture.Claim("c").Class("nosuch"), time.Hour) // stuck, and of neither
		if r := judge(s, view{onlyDriver: only, now: now}); r.Verdict != want {
			t.Errorf("--driver=%s: %s (%s), want %s", only, r.Verdict, r.Summary, want)
		}
	}
}

// In node deployment a sidecar disregards the volumes of other nodes, whatever their handles are.
func TestEqualHandlesOnTwoNodes(t *testing.T) {
	t.Parallel()
	for perNode, want := range map[bool]int{false: 1, true: 0} {
		s := healthy()
		for _, node := range []string{"a", "b"} {
			s.released(node, "0", 0)
			s.pvs[node].Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "node", Operator: corev1.NodeSelectorOpIn, Values: []string{node}}},
			}}}}
		}
		all, _ := partitionByDriver(s, view{now: now})
		objects := waits.Lists{Driver: name, Volumes: all[name].volumes}.Objects(provisioning.Settings{}, perNode, now)
		facts, _ := objects.Judge(objects.Volume("a"), now)
		if others := facts.Twins; len(others) != want {
			t.Errorf("with node deployment %t, %d volumes share its data, want %d", perNode, len(others), want)
		}
	}
}

// Without a recent record, rights prove crash safety only if nothing that speaks against it is hidden.
func TestCrashSafetyByRights(t *testing.T) {
	t.Parallel()
	for title, tc := range map[string]struct {
		optionsErr, eventsErr error
		want                  string
	}{
		"all is seen":           {want: crashSafeYes},
		"an argument is hidden": {optionsErr: errors.New("$(LEASES) is not known"), want: crashSafeLikely},
		"the events are hidden": {eventsErr: refused("events"), want: crashSafeLikely},
	} {
		s := healthy()
		s.eventsErr = tc.eventsErr
		sidecars := []*locate.Deployed{{Rights: &locate.Rights{}, OptionsErr: tc.optionsErr}}
		got, cause := drivers{}.getOrAdd(name, s, view{now: now}).crashSafety(&sidecarReport{Program: programCSIProvisioner}, sidecars)
		if got != tc.want {
			t.Errorf("%s: %s (%s), want %s", title, got, cause, tc.want)
		}
	}
}

func TestVersionOf(t *testing.T) {
	t.Parallel()
	for image, want := range map[string]string{
		"host:5000/p:v1": "v1", "host:5000/p": "latest", "p:v1@sha256:abc": "v1", "p@sha256:0123456789abcdef": "sha256:0123456789ab",
	} {
		if got := versionOf(image); got != want {
			t.Errorf("%s: %q, want %q", image, got, want)
		}
	}
}
