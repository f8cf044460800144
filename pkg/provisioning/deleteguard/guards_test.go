package deleteguard

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/version"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const driverName = "d"

var now = time.Unix(1e6, 0)

type edit func(*PVFacts)

// inDirectory returns a released volume of the claim with its name, in the directory that all such volumes share.
func inDirectory(name string, edits ...edit) PVFacts {
	pv := fixture.PV(name).UID(name).ProvisionedBy(driverName).Phase(corev1.VolumeReleased).
		BoundTo(fixture.Claim(name).UID("claim-" + name).Obj()).Obj()
	o := PVFacts{Settings: provisioning.Settings{Driver: driverName}, Now: now, Volume: provisioning.BackingVolume{
		Name: name, Handle: "nas#dir#" + name, PV: pv, Claim: types.NamespacedName{Namespace: "default", Name: name},
		Directory: directory.Directory{Family: directory.FileServer, Host: "nas", Path: "dir", Known: true},
	}}
	for _, e := range edits {
		e(&o)
	}
	return o
}

func bound(o *PVFacts)     { o.Volume.PV.Status.Phase = corev1.VolumeBound }
func available(f *PVFacts) { f.Volume.PV.Status.Phase = corev1.VolumeAvailable }
func retained(o *PVFacts) {
	o.Volume.PV.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
}
func inDelay(o *PVFacts)      { delayed(o) }
func leaving(o *PVFacts)      { o.Leaving = true }
func beingCreated(o *PVFacts) { o.Volume.PV, o.Volume.Handle = nil, "" }
func static(o *PVFacts)       { o.Volume.Directory.Known = false }
func givenUp(o *PVFacts) {
	o.Volume.PV.Finalizers, o.Volume.PV.DeletionTimestamp = nil, fixture.PV("").Terminating().Obj().DeletionTimestamp
}
func oneHandle(o *PVFacts) { o.Volume.Handle = "nas#dir#m" }
func elsewhere(o *PVFacts) { o.Volume.Directory = directory.Directory{} }
func askedFor(o *PVFacts) {
	o.Claim = fixture.Claim(o.Volume.Name).UID("restored").Bound(o.Volume.Name).Obj()
}

func attached(f *PVFacts) {
	f.Attachment = fixture.Attachment("va", driverName, f.Volume.Name, "node-1")
}
func recorded(f *PVFacts)    { f.Recorded = true }
func archives(f *PVFacts)    { f.Volume.Directory.Archives = true }
func otherHost(f *PVFacts)   { f.Volume.Directory.Host = "alias" }
func accessPoint(f *PVFacts) { f.Volume.Directory.Family = directory.AccessPoint }
func hadDelay(f *PVFacts)    { f.Volume.PV.Annotations[wellknown.AnnDeleteDelay] = "1s" }
func foreign(f *PVFacts)     { f.Volume.PV.Annotations[wellknown.AnnProvisionedBy] = "other" }
func terminating(f *PVFacts) {
	f.Volume.PV.DeletionTimestamp = fixture.PV("").Terminating().Obj().DeletionTimestamp
}

func otherClass(f *PVFacts) { f.Volume.PV.Spec.StorageClassName = "other" }
func otherSecret(f *PVFacts) {
	f.Volume.PV.Annotations[wellknown.AnnDeletionSecretNamespace], f.Volume.PV.Annotations[wellknown.AnnDeletionSecretName] = "other", "keys"
}
func byHand(f *PVFacts) { delete(f.Volume.PV.Annotations, wellknown.AnnProvisionedBy) }

// boundHandle adds a bound twin that has only the handle of the judged volume.
func boundHandle(name string, edits ...edit) func(*PVFacts) {
	return with(inDirectory(name, append(edits, elsewhere, oneHandle, bound)...))
}

func with(others ...PVFacts) func(*PVFacts) {
	return func(f *PVFacts) {
		for _, other := range others {
			twin := &Twin{BackingVolume: other.Volume}
			if other.Volume.PV != nil {
				twin = NewTwin(other)
			}
			f.Twins = append(f.Twins, twin)
		}
	}
}

func wholeExport(f *PVFacts) { f.Volume.Directory.ErasesExport = true }

// containing adds a twin in a subdirectory.
func containing(other PVFacts) func(*PVFacts) {
	other.Volume.Directory.Path += "/below"
	other.Volume.PV.Spec.ClaimRef.UID = "unrelated-to-its-name"
	return func(f *PVFacts) {
		twin := NewTwin(other)
		twin.isInside = true
		f.Twins = append(f.Twins, twin)
	}
}

func delayed(f *PVFacts) {
	f.Delay = provisioning.DeletionDelay{Duration: time.Hour, Until: now.Add(time.Hour)}
}

// rebinds gives the volume a class that rebinds, and a delay that has just ended.
func rebinds(f *PVFacts) {
	f.Volume.Class = fixture.Class("c").Provisioner(driverName).Annotation(wellknown.AnnRebind, "always").Obj()
	f.Volume.PV.Spec.StorageClassName = "c"
	f.Delay = provisioning.DeletionDelay{Duration: time.Hour, Until: now}
}

// createdAgain gives the volume a pending claim of its old name, which came that long before now.
func createdAgain(ago time.Duration) edit {
	return func(f *PVFacts) {
		f.Claim = fixture.Claim(f.Volume.Name).UID("new").Class("c").Obj()
		f.Claim.CreationTimestamp.Time = now.Add(-ago)
	}
}

func all(edits ...func(*PVFacts)) func(*PVFacts) {
	return func(f *PVFacts) {
		for _, e := range edits {
			e(f)
		}
	}
}

// The judged volume has the name m. Each guard must hold it in at least one case.
func TestJudge(t *testing.T) {
	t.Parallel()
	own := func(e edit) func(*PVFacts) { return func(f *PVFacts) { f.Volume = inDirectory("m", e).Volume } }
	restored := func(f *PVFacts) { f.Claim = inDirectory("m", askedFor).Claim }
	cloned := func(until time.Time) func(*PVFacts) {
		return func(f *PVFacts) { f.Clones = []Clone{{types.NamespacedName{Namespace: "ns", Name: "clone"}, until}} }
	}
	retainer := with(inDirectory("a", retained))
	unused := Checks()
	for name, tc := range map[string]struct {
		edit                 func(*PVFacts)
		want                 Action
		guard, says          string
		mayBeDeleting, warns bool
	}{
		"nothing holds it":     {edit: all()},
		"another driver's":     {edit: func(f *PVFacts) { f.Settings.Driver = "e" }, want: Ignore, guard: DriverMatches, says: `"e"`},
		"Retain":               {edit: own(retained), want: Ignore, guard: "ReclaimPolicyDelete"},
		"bound":                {edit: own(bound), want: Ignore, guard: "PhaseReleased"},
		"it has no finalizer":  {edit: own(givenUp), want: Ignore, guard: "FinalizerPresent"},
		"a deletion is undone": {edit: own(func(o *PVFacts) { o.Volume.PV.Spec.ClaimRef.UID = "" }), want: Ignore, guard: "ClaimRefHasUID"},

		"its claim exists":             {edit: func(f *PVFacts) { f.Claim = fixture.Claim("m").UID("claim-m").Obj() }, want: AwaitCluster, guard: "ClaimDeleted"},
		"a restored claim asks for it": {edit: restored, want: AwaitCluster, guard: "ClaimDeleted", says: "kubectl patch pv m "},
		"a new claim has the name":     {edit: func(f *PVFacts) { f.Claim = fixture.Claim("m").UID("new").Obj() }},
		"its delay":                    {edit: delayed, want: AwaitDelay, guard: "DeleteDelayOver"},
		"its operation":                {edit: recorded, want: AwaitSidecar, guard: RecordCleared},
		"attached":                     {edit: attached, want: AwaitCluster, guard: "VolumeDetached", says: "node-1"},
		"a clone":                      {edit: cloned(time.Time{}), want: AwaitSidecar, guard: "ClonesFinished", says: "ns/clone"},
		"an orphaned clone":            {edit: cloned(now.Add(time.Second)), want: AwaitSidecar, guard: "ClonesFinished"},
		"that for too long":            {edit: cloned(now)},

		"a claim came in time":         {edit: all(rebinds, createdAgain(time.Second)), want: AwaitUser, guard: "NoClaimToRebind", says: "default/m"},
		"it came too late":             {edit: all(rebinds, createdAgain(0))},
		"it has an operation":          {edit: all(rebinds, createdAgain(time.Second), func(f *PVFacts) { f.Circumstances.HasOperation = true })},
		"it comes before a hand-over":  {edit: all(rebinds, createdAgain(time.Second), with(inDirectory("z"))), want: AwaitUser, guard: "NoClaimToRebind"},
		"a claim may get a twin":       {edit: with(inDirectory("a", rebinds, createdAgain(time.Second))), want: HandOver, guard: "DirectoryUnshared"},
		"or a twin of the same handle": {edit: with(inDirectory("a", elsewhere, oneHandle, rebinds, createdAgain(time.Second))), want: AwaitUser, guard: VolumeUnshared},
		"no twin shortens the delay":   {edit: all(rebinds, delayed, retainer), want: AwaitDelay, guard: "DeleteDelayOver"},

		"the handle is reserved":  {edit: with(inDirectory("a", elsewhere, oneHandle, available)), want: AwaitUser, guard: VolumeUnshared, warns: true},
		"the handle waits":        {edit: with(inDirectory("a", elsewhere, oneHandle, inDelay)), want: AwaitDelay, guard: VolumeUnshared},
		"the handle is asked for": {edit: with(inDirectory("a", elsewhere, oneHandle, askedFor)), want: AwaitCluster, guard: VolumeUnshared},
		"the handle is retained":  {edit: all(delayed, with(inDirectory("a", elsewhere, oneHandle, retained))), want: Keep, guard: VolumeUnshared},
		"the handle is due too":   {edit: with(inDirectory("a", elsewhere, oneHandle))},
		"the handle is being saved": {
			edit: with(inDirectory("a", elsewhere, beingCreated, oneHandle)), want: AwaitSidecar, guard: VolumeUnshared, mayBeDeleting: true, warns: true,
		},
		"the handle is attached":      {edit: with(inDirectory("a", elsewhere, oneHandle, attached)), want: AwaitCluster, guard: VolumeUnshared, says: "VolumeAttachment va"},
		"the handle has an operation": {edit: with(inDirectory("a", elsewhere, oneHandle, recorded)), want: AwaitSidecar, guard: VolumeUnshared},

		"the handle is bound":       {edit: boundHandle("a"), want: HandOver, guard: VolumeUnshared},
		"beside a static twin":      {edit: all(boundHandle("a"), boundHandle("z", byHand)), want: HandOver, guard: VolumeUnshared, says: "Volume a,"},
		"beside a twin with Retain": {edit: all(boundHandle("z"), boundHandle("a", retained)), want: Keep, guard: VolumeUnshared},
		"the bound twin is static":  {edit: boundHandle("a", byHand), want: AwaitUser, guard: VolumeUnshared, warns: true},
		"it has another Secret":     {edit: boundHandle("a", otherSecret), want: AwaitUser, guard: VolumeUnshared, warns: true},
		"it has another class":      {edit: boundHandle("a", otherClass), want: AwaitUser, guard: VolumeUnshared, warns: true},
		"it is being deleted":       {edit: boundHandle("a", terminating), want: AwaitUser, guard: VolumeUnshared, warns: true},
		"the delay comes first":     {edit: all(delayed, boundHandle("a")), want: AwaitDelay, guard: "DeleteDelayOver"},
		"an attachment comes first": {edit: all(attached, boundHandle("a")), want: AwaitCluster, guard: "VolumeDetached"},
		"a clone comes first":       {edit: all(cloned(time.Time{}), boundHandle("a")), want: AwaitSidecar, guard: "ClonesFinished"},

		"another host, and no delay": {edit: with(inDirectory("a", otherHost, bound))},
		"another host after a delay": {edit: all(hadDelay, with(inDirectory("a", otherHost, bound))), want: AwaitUser, guard: "NoDoubtfulTwin", warns: true},
		"that delay was cut short":   {edit: all(hadDelay, terminating, with(inDirectory("a", otherHost, bound))), want: AwaitUser, guard: "NoDoubtfulTwin", warns: true},
		"that one is due too":        {edit: all(hadDelay, with(inDirectory("a", otherHost)))},
		"that one is retained":       {edit: all(hadDelay, delayed, with(inDirectory("a", otherHost, retained))), want: Keep, guard: "NoDoubtfulTwin", warns: true},
		"two access points":          {edit: all(accessPoint, hadDelay, with(inDirectory("a", accessPoint, bound))), want: AwaitUser, guard: "NoDoubtfulTwin", warns: true},
		"a doubtful one is being created": {
			edit: all(hadDelay, with(inDirectory("a", otherHost, beingCreated))), want: AwaitSidecar, guard: "NoDoubtfulTwin", mayBeDeleting: true, warns: true,
		},

		"it archives, the other does not":      {edit: all(archives, with(inDirectory("z", bound))), want: AwaitUser, guard: "DirectoryUnshared"},
		"both archive":                         {edit: all(archives, with(inDirectory("a", archives, bound))), want: HandOver, guard: "DirectoryUnshared"},
		"it archives, and both are due":        {edit: all(archives, with(inDirectory("z"))), want: AwaitSidecar, guard: "DirectoryUnshared"},
		"the other archives, and both are due": {edit: with(inDirectory("a", archives)), want: HandOver, guard: "DirectoryUnshared"},
		"the last is another provisioner's":    {edit: with(inDirectory("a", bound, foreign)), want: Keep, guard: "DirectoryUnshared", warns: true},
		"a static one is not the last":         {edit: with(inDirectory("a", bound, static), inDirectory("z")), want: HandOver, guard: "DirectoryUnshared", says: "Volume z,"},
		"the other one is attached":            {edit: with(inDirectory("a", attached)), want: HandOver, guard: "DirectoryUnshared"},

		"the directory is bound":            {edit: with(inDirectory("a", bound), inDirectory("z")), want: HandOver, guard: "DirectoryUnshared", says: "Volume a,"},
		"also with the same handle":         {edit: with(inDirectory("a", bound, oneHandle)), want: HandOver, guard: "DirectoryUnshared"},
		"a static volume has the path":      {edit: with(inDirectory("a", bound, static)), want: Keep, guard: "DirectoryUnshared", warns: true},
		"the other one waits for its delay": {edit: with(inDirectory("a", inDelay)), want: HandOver, guard: "DirectoryUnshared"},
		"the other one is asked for":        {edit: with(inDirectory("a", askedFor)), want: HandOver, guard: "DirectoryUnshared"},
		"a bound one skips no delay":        {edit: all(delayed, with(inDirectory("a", bound))), want: AwaitDelay, guard: "DeleteDelayOver"},
		"a retained one skips the delay":    {edit: all(delayed, retainer), want: Keep, guard: "DirectoryUnshared"},
		"but not a claim":                   {edit: all(retainer, restored), want: AwaitCluster, guard: "ClaimDeleted"},
		"nor an attachment":                 {edit: all(retainer, attached), want: AwaitCluster, guard: "VolumeDetached"},
		"nor an operation":                  {edit: all(retainer, recorded), want: AwaitSidecar, guard: RecordCleared},
		"a greater name is due too":         {edit: with(inDirectory("n"), inDirectory("z")), want: HandOver, guard: "DirectoryUnshared", says: "Volume z,"},
		"that is leaving":                   {edit: with(inDirectory("z", leaving)), want: AwaitSidecar, guard: "DirectoryUnshared"},
		"that would not delete it":          {edit: with(inDirectory("z", static))},
		"a smaller name is due too":         {edit: with(inDirectory("a")), want: AwaitSidecar, guard: "DirectoryUnshared"},
		"the other one has given it up":     {edit: with(inDirectory("z", givenUp))},

		"a whole export":             {edit: wholeExport, want: Keep, guard: "NotWholeExport", warns: true, says: `"nas/dir"`},
		"a whole export with a twin": {edit: all(wholeExport, with(inDirectory("a", bound))), want: HandOver, guard: "DirectoryUnshared"},
		"a volume inside":            {edit: containing(inDirectory("a", inDelay)), want: Keep, guard: "NoVolumeInside", warns: true, says: "Volume a"},
		"a hand-written PV inside": {
			edit: containing(inDirectory("a", byHand, bound)), want: AwaitUser, guard: "NoPVLeadsInto", warns: true, says: "Volume a",
		},

		"the other one is being created": {
			edit: with(inDirectory("z", beingCreated)), want: AwaitSidecar, guard: "DirectoryUnshared", says: "default/z", mayBeDeleting: true,
		},
	} {
		f := PVFacts{Settings: provisioning.Settings{Driver: driverName}, Now: now, Volume: inDirectory("m").Volume}
		tc.edit(&f)
		got := Judge(f)
		if got.Action != tc.want || got.Guard.Type != tc.guard || got.MayBeDeleting != tc.mayBeDeleting || got.Warns != tc.warns {
			t.Errorf("%s: got %+v, want action %d of guard %q", name, got, tc.want, tc.guard)
			continue
		}
		if hasHolder := got.Action == Keep || got.Action == HandOver; hasHolder && (got.Twin == nil) != (len(f.Twins) == 0) {
			t.Errorf("%s: the verdict names no twin", name)
		}
		if got.Action != Delete && (!strings.Contains(got.Cause.Error(), tc.says) || Checks()[got.Passed] != got.Guard) {
			t.Errorf("%s: %d guards passed, and the cause is %q; want %q in it", name, got.Passed, got.Cause, tc.says)
		}
		unused = slices.DeleteFunc(unused, func(c provisioning.Check) bool { return c == got.Guard })
	}
	if len(unused) > 0 {
		t.Errorf("no case for the guards %v", unused)
	}
}

func TestIndex(t *testing.T) {
	t.Parallel()
	index := Index{}
	for _, o := range []PVFacts{inDirectory("m"), inDirectory("path"), inDirectory("twin", elsewhere, oneHandle), inDirectory("x", elsewhere)} {
		index.Add(o.Volume)
	}
	var got []string
	for _, v := range index.Candidates(inDirectory("m").Volume) {
		got = append(got, v.Name)
	}
	if slices.Sort(got); !slices.Equal(slices.Compact(got), []string{"m", "path", "twin"}) {
		t.Errorf("got %q", got)
	}
}

func TestEndOfOrphan(t *testing.T) {
	t.Parallel()
	const goesOn, reported, silent = "goes on", "reported", "silent"
	sharing := func(edits ...edit) func(*Orphan) {
		return func(o *Orphan) { o.Others = []provisioning.BackingVolume{inDirectory("a", edits...).Volume} }
	}
	for name, tc := range map[string]struct {
		edit func(*Orphan)
		want string
	}{
		"alone":                              {func(*Orphan) {}, reported},
		"recovered":                          {func(o *Orphan) { o.Operation.Recovered = true }, reported},
		"another operation":                  {sharing(beingCreated), reported},
		"a PersistentVolume on another host": {sharing(bound, otherHost), reported},
		"a static one":                       {sharing(bound, static), reported},
		"a request without a host":           {func(o *Orphan) { sharing(bound)(o); o.Volume.Directory.Host = "" }, reported},
		"one that is about to vanish":        {sharing(givenUp), reported},
		"a known one":                        {sharing(bound), silent},
		"recovered, beside a known one":      {func(o *Orphan) { sharing(bound)(o); o.Operation.Recovered = true }, silent},
		"recovered, in its own directory":    {func(o *Orphan) { o.Operation.Recovered, o.Operation.Plan.Request.Parameters = true, nil }, goesOn},
	} {
		o := Orphan{Volume: inDirectory("m", beingCreated).Volume}
		o.Operation.Plan = &provisioning.Plan{Request: &csi.CreateVolumeRequest{Parameters: map[string]string{"server": "nas", "subDir": "dir"}}}
		tc.edit(&o)
		got := goesOn
		switch o.End().(type) {
		case provisioning.Abandoned:
			got = reported
		case provisioning.VolumeInUse:
			got = silent
		}
		if got != tc.want {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

func TestIsPolled(t *testing.T) {
	t.Parallel()
	older, newer := version.MustParseGeneric("v1.35.9-eks-1"), version.MustParseGeneric("v1.36.0-gke.1")
	if !IsPolled(nil, false) || !IsPolled(older, false) || IsPolled(newer, false) || !IsPolled(newer, true) {
		t.Error("want only Kubernetes 1.36 and later to leave a volume alone, unless a claim has its old name")
	}
}
